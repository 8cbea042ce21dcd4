package mirror

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// maxSignedIndexes limits the cached indexes whose signatures are fetched for one manifest.
const maxSignedIndexes = 8

// gate fetches what the enforced pull rules need for a verdict. The rules themselves read only the
// storage, so a failed fetch can never let an image pass.
type gate struct {
	m *Mirror
	// fetched holds the outcomes of recent fetches, so that refused pulls do not flood upstream.
	fetched expiring.Map[error]
}

// CheckPull applies Options.Rules to a client's pull, whose repository is named as in the request.
// It returns the pull as it was judged.
func (m *Mirror) CheckPull(ctx context.Context, p pullrules.Pull) (pullrules.Pull, []pullrules.Violation) {
	repository := m.up.Name(p.Repository)
	p.Repository = m.cache.name(repository)
	p.ByPlatform = true
	return p, m.gate.check(ctx, repository, p)
}

// CheckPull is like Mirror.CheckPull, but takes the stored name of a mirrored repository.
func (r *Registries) CheckPull(ctx context.Context, p pullrules.Pull) (pullrules.Pull, []pullrules.Violation) {
	m, name := r.find(ctx, p.Repository)
	p.Repository = name
	return m.CheckPull(ctx, p)
}

// check returns the violations of a pull. repository is the name upstream.
func (g *gate) check(ctx context.Context, repository string, p pullrules.Pull) []pullrules.Violation {
	violations := g.checkWithSignatures(ctx, repository, p)
	// A fetched manifest can reveal that its own entries or blobs are missing.
	for range maxNesting + 1 {
		i := slices.IndexFunc(violations, func(v pullrules.Violation) bool { return len(v.Missing.Manifests)+len(v.Missing.Blobs) > 0 })
		if i < 0 || violations[0].Status != pullrules.Undecided {
			break
		}
		missing := violations[i].Missing
		key := "parts of " + repository + "@" + string(p.Manifest.Digest) + " from " + string(slices.Concat(missing.Manifests, missing.Blobs)[0])
		if g.fetch(ctx, key, func(ctx context.Context) error { return g.fetchMissing(ctx, repository, missing) }) != nil {
			break
		}
		violations = g.checkWithSignatures(ctx, repository, p)
	}
	return violations
}

func (g *gate) fetchMissing(ctx context.Context, repository string, missing pullrules.Missing) error {
	for _, d := range missing.Manifests {
		if _, err := g.m.manifest(ctx, repository, d); err != nil {
			return err
		}
	}
	for _, d := range missing.Blobs {
		if err := g.m.fetchBlob(ctx, repository, d, func(int64) {}); err != nil {
			return err
		}
	}
	return nil
}

// checkWithSignatures applies the rules, and fetches signatures if the stored ones do not suffice.
func (g *gate) checkWithSignatures(ctx context.Context, repository string, p pullrules.Pull) []pullrules.Violation {
	rules := g.m.opt.Rules
	violations := rules.Check(ctx, p)
	var failure error
	if needsSignature(violations) && p.MayBeAttachment() {
		failure = g.fetch(ctx, "content of "+repository+"@"+string(p.Manifest.Digest), func(ctx context.Context) error {
			return g.fetchAttachment(ctx, repository, p.Manifest)
		})
		violations = rules.Check(ctx, p)
	}
	if !needsSignature(violations) {
		return violations
	}
	subjects, err := g.m.withIndexes(ctx, repository, p.Manifest.Digest, maxSignedIndexes)
	failure = errors.Join(failure, err)
	for _, d := range subjects {
		failure = errors.Join(failure, g.fetch(ctx, "signatures of "+repository+"@"+string(d), func(ctx context.Context) error {
			return g.m.attachments.fetch(ctx, repository, d, signatureTags(d))
		}))
		violations = rules.Check(ctx, p)
		if !needsSignature(violations) {
			return violations
		}
	}
	if failure != nil {
		return pullrules.WithUnknownSignatures(violations, failure)
	}
	return violations
}

func needsSignature(violations []pullrules.Violation) bool {
	return slices.ContainsFunc(violations, func(v pullrules.Violation) bool { return v.LacksSignature && v.Refuses() })
}

// fetch runs f at most once for each Options.CheckInterval, and repeats its result in between.
func (g *gate) fetch(ctx context.Context, key string, f func(context.Context) error) error {
	if failure, isRecent := g.fetched.Get(key); isRecent {
		return failure
	}
	_, err := g.m.coalesce(ctx, newTagTimeout, key, func(ctx context.Context) (any, error) {
		err := f(ctx)
		pause := g.m.opt.CheckInterval
		if err != nil {
			pause = max(pause, minPause)
			g.m.opt.Logger.Warn("cannot fetch what a pull rule needs", "content", key, "error", err)
		}
		g.fetched.Put(key, err, pause)
		return nil, err
	})
	return err
}

// fetchAttachment stores the blobs of a document, or of the documents that an index lists.
func (g *gate) fetchAttachment(ctx context.Context, repository string, attachment *images.Manifest) error {
	if !db.IsIndex(attachment.MediaType) {
		return g.m.fetchBlobs(ctx, repository, attachment, maxStatement)
	}
	entries := entriesOf(attachment)
	for _, e := range entries[:min(len(entries), maxReferrers)] {
		child, err := g.m.manifest(ctx, repository, e.digest)
		if err == nil && (pullrules.Pull{Manifest: child}).MayBeAttachment() {
			err = g.m.fetchBlobs(ctx, repository, child, maxStatement)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withIndexes returns a manifest, followed by up to limit cached manifests that refer to it,
// directly or not. The result is valid even with an error.
func (m *Mirror) withIndexes(ctx context.Context, repository string, d digest.Digest, limit int) ([]digest.Digest, error) {
	list := []digest.Digest{d}
	for i := 0; i < len(list); i++ {
		indexes, err := m.ManifestBackrefs(ctx, m.cache.name(repository), list[i])
		if err != nil {
			return list, err
		}
		for _, index := range indexes {
			if len(list) <= limit && !slices.Contains(list, index) {
				list = append(list, index)
			}
		}
	}
	return list, nil
}
