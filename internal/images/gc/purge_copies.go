package gc

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Remaining is a manifest or blob of a purged image that stays readable.
type Remaining struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Reason     string        `json:"reason"` // why it stays, for people
}

// findCopies adds the other repositories that have a part of the purged image to the result.
func (p *imagePurge) findCopies(ctx context.Context) error {
	for i := range p.result.Shared {
		if err := p.listRepositories(ctx, &p.result.Shared[i]); err != nil {
			return err
		}
	}
	if !p.result.Manifest {
		return nil
	}
	own := maps.Clone(p.purged)
	for _, m := range p.found {
		if m.kept != "" {
			own[m.digest] = true
		}
	}
	if err := p.findManifestCopies(ctx, own); err != nil {
		return err
	}
	return p.findLayerCopies(ctx, own)
}

// listRepositories finds the other repositories from which a kept blob can still be read. The
// decision to keep it has needed only one user, but a leaked secret must be purged from all.
func (p *purge) listRepositories(ctx context.Context, blob *SharedBlob) error {
	users, err := p.db.Users(ctx, db.Majority, db.Object{Digest: blob.Digest})
	if err != nil {
		return err
	}
	for user, err := range users.Read(ctx, nil) {
		if err != nil {
			return err
		}
		if user.Name == p.repository || !user.Keeps() {
			continue
		}
		if len(blob.Repositories) == MaxSharing {
			blob.More = true
			break
		}
		blob.Repositories = append(blob.Repositories, user.Name)
	}
	slices.Sort(blob.Repositories)
	return nil
}

// findManifestCopies looks for the image's manifests in every other repository. A deleted copy
// counts too, because its layers are still served, and an undelete restores it.
func (p *imagePurge) findManifestCopies(ctx context.Context, own map[digest.Digest]bool) error {
	repositories, _, err := p.images.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return err
	}
	for _, blob := range p.result.Shared { // The catalog omits a repository with only deleted images.
		repositories = slices.Concat(repositories, blob.Repositories)
	}
	repositories = slices.DeleteFunc(distinct.Sorted(repositories), func(name string) bool { return name == p.repository })
	for _, d := range slices.Sorted(maps.Keys(own)) {
		keys := make([]string, len(repositories))
		for i, repository := range repositories {
			keys[i] = db.ManifestKey(repository, d)
		}
		reasons := make([]string, len(keys))
		err := p.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
			if db.Visible(rec) {
				reasons[i] = "that repository has a copy"
			} else if db.Restorable(rec) {
				reasons[i] = "that repository has a deleted copy, whose layers are still served"
			}
			return nil
		})
		if err != nil {
			return err
		}
		for i, reason := range reasons {
			if reason != "" {
				p.result.Remaining = append(p.result.Remaining, Remaining{Repository: repositories[i], Digest: d, Reason: reason})
			}
		}
	}
	return nil
}

// findLayerCopies looks for the layers that no other image shares, but that another repository
// serves without the image, as after an interrupted copy.
func (p *imagePurge) findLayerCopies(ctx context.Context, own map[digest.Digest]bool) error {
	named := make(map[string]bool)
	for _, r := range p.result.Remaining {
		named[r.Repository] = true
	}
	for _, blob := range p.result.Shared {
		isShared, err := p.hasOtherImage(ctx, blob, own)
		if err != nil {
			return err
		}
		for _, repository := range blob.Repositories {
			if !isShared && !named[repository] {
				p.result.Remaining = append(p.result.Remaining, Remaining{Repository: repository, Digest: blob.Digest, Reason: "that repository has this layer, which no other image uses"})
			}
		}
	}
	return nil
}

// hasOtherImage reports whether an existing or restorable manifest outside of own uses a blob.
func (p *imagePurge) hasOtherImage(ctx context.Context, blob SharedBlob, own map[digest.Digest]bool) (bool, error) {
	for _, repository := range slices.Concat([]string{p.repository}, blob.Repositories) {
		users, err := p.db.Users(ctx, db.Majority, db.Object{Repository: repository, Digest: blob.Digest})
		if err != nil {
			return false, err
		}
		for user, err := range users.Read(ctx, own) {
			if err != nil {
				return false, err
			}
			if user.Keeps() || user.IsDeleted() {
				return true, nil
			}
		}
	}
	return false, nil
}
