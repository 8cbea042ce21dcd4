package pullrules

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// These constants limit how many referrers one search for a signature lists, and how many signature
// manifests it reads.
const (
	maxReferrers      = 5000
	maxSignatureReads = 200
)

// signature checks that one of the rule's signers has signed the manifest d, or an index that lists
// it.
func (k *check) signature(ctx context.Context, signers *signature.TrustStore, d digest.Digest) []failure {
	var problem string
	var expires time.Time
	var incomplete error
	for subject, err := range k.lineage(ctx, k.repository, d) {
		var found signatures.Result
		if err == nil {
			found, err = k.verifier.Search(ctx, signatures.Query{
				Trust: signers, Repository: k.repository, Subject: subject, ValidUntil: k.horizon, MaxReferrers: maxReferrers, MaxReads: maxSignatureReads,
			})
		}
		if err != nil {
			incomplete = err
			break
		}
		if found.Verified && (found.Expires.IsZero() || !found.Expires.Before(k.horizon)) {
			key := manifestKey{k.repository, d}
			if last, _ := k.signedIndexes.Get(key); subject != d && subject != last {
				k.signedIndexes.Put(key, subject, 1)
			}
			return nil
		}
		if found.Expires.After(expires) {
			expires = found.Expires
		}
		problem, incomplete = cmp.Or(problem, found.Problem), cmp.Or(incomplete, explainIncomplete(found.Incomplete))
	}
	names := strings.Join(k.rule.Signers, " or ")
	f := failure{from: expires, reason: "it is not signed by " + names, err: incomplete, lacksSignature: true}
	switch {
	case !expires.IsZero():
		f.reason = "its signature by " + names + " expires"
	case problem != "":
		f.reason += " (a signature was rejected: " + problem + ")"
	}
	return k.fail(ctx, d, f)
}

// explainIncomplete takes the error that cut a search for signatures short, and converts it into an
// undecided error, whose text is shown to clients. Storage errors are returned unchanged.
func explainIncomplete(err error) error {
	var limit signatures.LimitError
	switch {
	case errors.As(err, &limit):
		return undecided("not all of its signatures were checked, because " + limit.Error())
	case errors.Is(err, signatures.ErrTooLarge):
		return undecided("one of its signatures was not checked, because " + signatures.ErrTooLarge.Error())
	case errors.Is(err, images.ErrBlobUnknown):
		return undecided("one of its signatures was not checked, because it is not stored in this registry")
	}
	return err
}

// lineage yields the manifest d, and every existing index of the repository that lists d, directly
// or through other indexes. If an earlier check found a signature on one of these indexes, lineage
// yields that index first, so that a caller who looks for a signature can usually stop there. After
// yielding an error, lineage yields nothing more.
func (c *Checker) lineage(ctx context.Context, repository string, d digest.Digest) iter.Seq2[digest.Digest, error] {
	return func(yield func(digest.Digest, error) bool) {
		if index, ok := c.signedIndexes.Get(manifestKey{repository, d}); ok {
			if listed, err := c.lists(ctx, repository, index, d); err != nil {
				yield("", err)
				return
			} else if listed && !yield(index, nil) {
				return
			}
		}
		if !yield(d, nil) {
			return
		}
		if err := c.eachAncestor(ctx, repository, d, func(index digest.Digest) bool { return yield(index, nil) }); err != nil {
			yield("", err)
		}
	}
}

// eachAncestor calls visit for each index that lists the manifest d, directly or through other
// indexes, in breadth-first order. It stops when visit returns false.
func (c *Checker) eachAncestor(ctx context.Context, repository string, d digest.Digest, visit func(index digest.Digest) bool) error {
	seen, reads := make(map[digest.Digest]bool), 0
	for queue := []digest.Digest{d}; len(queue) > 0; queue = queue[1:] {
		candidates, err := c.images.ManifestBackrefs(ctx, repository, queue[0])
		if err != nil {
			return err
		}
		for _, index := range candidates {
			if seen[index] {
				continue
			}
			reads++
			if reads > maxReads {
				return undecided(fmt.Sprintf("more than %d manifests refer to it, and only the newest were checked", maxReads))
			}
			listed, err := c.lists(ctx, repository, index, queue[0])
			if err != nil {
				return err
			}
			if !listed {
				continue
			}
			seen[index] = true
			queue = append(queue, index)
			if !visit(index) {
				return nil
			}
		}
	}
	return nil
}

// lists reports whether an index exists and has an entry for the manifest child. It reads the index
// itself, because a back-reference from child does not prove that there is such an entry. The
// back-reference may be left over from a failed push, or may belong to an image that uses the
// digest of child as a layer.
func (c *Checker) lists(ctx context.Context, repository string, index, child digest.Digest) (bool, error) {
	m, err := c.images.Manifest(ctx, repository, index)
	if errors.Is(err, images.ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if !db.IsIndex(m.MediaType) {
		return false, nil
	}
	key := indexEntry{index, child}
	listed, known := c.entries.Get(key)
	if !known {
		listed = slices.ContainsFunc(m.Document().Manifests, func(entry v1.Descriptor) bool { return entry.Digest == child })
		c.entries.Put(key, listed, 1)
	}
	return listed, nil
}
