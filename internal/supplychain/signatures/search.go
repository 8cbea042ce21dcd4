package signatures

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Query describes a search for a trusted signature.
type Query struct {
	Trust      *signature.TrustStore
	Repository string
	Subject    digest.Digest
	// ValidUntil, if not zero, makes the search prefer a signature that is still valid at that
	// time. The search continues past trusted signatures that expire earlier.
	ValidUntil time.Time
	// NoTag tells the search that the subject has no cosign signature tag (sha256-HEX.sig), which
	// saves the read of that tag.
	NoTag bool
	// MaxReferrers limits the referrers that are listed, and MaxReads limits the artifacts that are
	// verified. Cached artifacts do not count towards MaxReads, so repeating a search checks
	// further artifacts.
	MaxReferrers, MaxReads int
}

// Result is the outcome of a search. The subject is known to lack a trusted signature only if
// Verified is false and Incomplete is nil.
type Result struct {
	// Found reports whether a signature is attached, from any signer. Attestations do not count.
	Found    bool
	Verified bool
	// Expires is when the verified signature expires, or zero if it never expires. If the search
	// has verified several signatures, Expires belongs to the one that is valid longest.
	Expires time.Time
	// Problem is the reason why the first rejected signature was rejected, or "".
	Problem string
	// Incomplete is the reason why a signature may have been missed, or nil.
	Incomplete error
}

// LimitError is the value of Result.Incomplete if the search has reached Query.MaxReferrers or
// Query.MaxReads.
type LimitError string

func (e LimitError) Error() string { return string(e) }

// candidate is a manifest that is attached to the image being checked, and may contain signatures
// of that image.
type candidate struct {
	digest   digest.Digest
	location Location
}

// cacheKey identifies a manifest in the Verifier's caches. It includes the trust store, so that
// results are not reused after the trusted keys have changed.
type cacheKey struct {
	trust      *signature.TrustStore
	repository string
	digest     digest.Digest
}

type cachedArtifact struct {
	Artifact
	read time.Time
}

// rereadAfter is how long the rejection of a signature is cached. A rejection must expire, because
// it can be temporary: if the signer's clock is ahead, the certificate is not valid yet, but will
// become valid later.
const rereadAfter = 10 * time.Minute

// Search looks for a trusted signature of the manifest q.Subject. It caches the results of
// verification, but always reads which signatures are attached, so a signature that is pushed or
// deleted on any machine takes effect immediately. An error means that the storage has failed.
func (v *Verifier) Search(ctx context.Context, q Query) (r Result, err error) {
	for c, err := range v.candidates(ctx, &q) {
		var a Artifact
		if err == nil {
			a, err = v.artifact(ctx, &q, c.digest)
		}
		switch {
		case errors.Is(err, images.ErrManifestUnknown):
			continue
		case errors.As(err, new(LimitError)):
			r.Incomplete = err
			// The search has reached one of the limits in Query. Continue with any remaining
			// candidates, because a candidate whose result is cached can be checked without a read.
			continue
		case err != nil:
			return Result{}, err
		}
		r.add(&a, a.Verdicts(v.now(), q.Subject, c.location))
		if r.Verified && (r.Expires.IsZero() || !r.Expires.Before(q.ValidUntil)) {
			key := cacheKey{q.Trust, q.Repository, q.Subject}
			if last, _ := v.lastVerified.Get(key); c.location == InReferrers && last != c.digest {
				v.lastVerified.Put(key, c.digest, 1)
			}
			r.Incomplete = nil
			break
		}
		if r.Found && q.Trust.IsEmpty() {
			r.Incomplete = nil
			break
		}
	}
	return r, nil
}

// add merges into r the verification results for the signatures in the artifact a. It ignores
// attestations.
func (r *Result) add(a *Artifact, verdicts []Signature) {
	if a.Skipped > 0 {
		r.Incomplete = LimitError(fmt.Sprintf("only the newest %d signatures in one manifest are checked", MaxPerArtifact))
	}
	for _, s := range verdicts {
		if s.Statement != "" {
			continue
		}
		r.Found = true
		switch {
		case s.Verified != "":
			if !r.Verified || s.Expires.IsZero() || !r.Expires.IsZero() && s.Expires.After(r.Expires) {
				r.Verified, r.Expires = true, s.Expires
			}
		case s.Err == nil:
			r.Problem = cmp.Or(r.Problem, s.Problem)
		case !errors.Is(s.Err, images.ErrManifestUnknown):
			// The signature could not be checked, so the result is incomplete. ErrManifestUnknown
			// is exempt: it means that the signed manifest does not exist, so the signature cannot
			// belong to this image.
			r.Incomplete = s.Err
		}
	}
}

// referrersPage is the number of referrers that are listed at once.
const referrersPage = 100

// candidates yields the manifests that are attached to the subject and may be signatures. If an
// earlier search found a trusted signature in a referrer, that referrer comes first, which usually
// makes listing the other referrers unnecessary.
func (v *Verifier) candidates(ctx context.Context, q *Query) iter.Seq2[candidate, error] {
	return func(yield func(candidate, error) bool) {
		if d, ok := v.lastVerified.Get(cacheKey{q.Trust, q.Repository, q.Subject}); ok {
			if _, err := v.images.Manifest(ctx, q.Repository, d); !yield(candidate{d, InReferrers}, err) {
				return
			}
		}
		if name := images.DigestTag(q.Subject) + ".sig"; !q.NoTag && images.CheckTag(name) == nil {
			tag, err := v.images.Tag(ctx, q.Repository, name)
			if !errors.Is(err, images.ErrTagUnknown) && !yield(candidate{tag.Digest, InSignatureTag}, err) {
				return
			}
		}
		var after digest.Digest
		for listed := 0; listed < q.MaxReferrers; listed += referrersPage {
			page, more, err := v.images.ReferrerSummaries(ctx, q.Repository, q.Subject, after, referrersPage, func(string) bool { return true })
			if err != nil {
				yield(candidate{}, err)
				return
			}
			for _, x := range page {
				after = x.Digest
				if images.IsSignatureType(x.ArtifactType) && !yield(candidate{x.Digest, InReferrers}, nil) {
					return
				}
			}
			if !more {
				return
			}
		}
		yield(candidate{}, LimitError(fmt.Sprintf("the image has more than %d referrers", q.MaxReferrers)))
	}
}

// artifact returns the verification results for the signatures in the manifest d, from the cache if
// possible. A cache miss uses up one of q.MaxReads, or fails with a LimitError if none are left.
func (v *Verifier) artifact(ctx context.Context, q *Query, d digest.Digest) (Artifact, error) {
	key, now := cacheKey{q.Trust, q.Repository, d}, v.now()
	if a, ok := v.artifacts.Get(key); ok && (a.isVerified() || now.Sub(a.read) < rereadAfter) {
		return a.Artifact, nil
	}
	q.MaxReads--
	if q.MaxReads < 0 {
		return Artifact{}, LimitError("the image has too many signatures to check at once")
	}
	m, err := v.images.Manifest(ctx, q.Repository, d)
	if err != nil {
		return Artifact{}, err
	}
	// Reserve memory for decoding the manifest, which needs several times the manifest's size.
	weight := min(4*m.Size, maxMemory)
	if v.memory.Acquire(ctx, weight) != nil {
		return Artifact{}, ErrBusy
	}
	doc := m.Document()
	v.memory.Release(weight)
	a := v.Read(ctx, q.Trust, q.Repository, m, doc.Layers, doc.Annotations)
	if a.IsFinal() {
		v.artifacts.Put(key, cachedArtifact{a, now}, a.Weight())
	}
	return a, nil
}
