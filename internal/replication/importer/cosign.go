package importer

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// withCosignAttachments gives the entries from "cosign save" the tags at which cosign finds them,
// and adds the bundles.
func withCosignAttachments(ctx context.Context, layout *ocilayout.Reader, repository string, entries []tag) ([]tag, error) {
	saved, err := layout.CosignAttachments(ctx, repository)
	if err != nil {
		return nil, err
	}
	for i := range entries {
		t := &entries[i]
		if suffix := saved.Suffixes[t.digest]; suffix != "" && t.name == "" {
			t.name = images.DigestTag(saved.Subject) + suffix
			t.onlyExtends = true
		}
	}
	for _, d := range saved.Referrers {
		if !slices.ContainsFunc(entries, func(t tag) bool { return t.digest == d }) {
			entries = append(entries, tag{digest: d})
		}
	}
	return entries, nil
}

// keepsEntries reports whether t has every signature or attestation of the tag's current manifest.
func (r *repositoryImport) keepsEntries(ctx context.Context, t tag, current digest.Digest) (keeps bool, err error) {
	next, err := r.copier.ReadStored(ctx, r.name, t.digest)
	if r.opt.DryRun && errors.Is(err, images.ErrManifestUnknown) {
		next = new(images.Manifest)
		next.Digest = t.digest
		next.MediaType = t.mediaType
		next.Content, _, err = r.content.Manifest(ctx, r.from, t.digest, db.DefaultMaxManifest)
	}
	if err != nil {
		return false, err
	}
	err = transfer.RetryStorage(ctx, func() (err error) {
		keeps, err = r.target.ExtendsAttachments(ctx, r.name, t.name, current, next)
		return err
	})
	return keeps, err
}
