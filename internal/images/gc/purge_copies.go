package gc

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Remaining is a manifest or blob of a purged image that stays readable.
type Remaining struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Reason     string        `json:"reason"` // why it stays, for people
}

// findLinks adds the other repositories that have a kept blob to the result. They serve the purged
// content if the blob is the target, or if no image uses it, as after an interrupted copy.
func (p *imagePurge) findLinks(ctx context.Context) error {
	for i := range p.result.Shared {
		blob := &p.result.Shared[i]
		if err := p.listRepositories(ctx, blob); err != nil {
			return err
		}
		reason := "that repository has the blob too"
		if p.result.Manifest {
			isUsed, err := p.hasImage(ctx, *blob)
			if err != nil {
				return err
			}
			if isUsed {
				continue
			}
			reason = "that repository has this layer, which no other image uses"
		}
		for _, repository := range blob.Repositories {
			p.result.Remaining = append(p.result.Remaining, Remaining{Repository: repository, Digest: blob.Digest, Reason: reason})
		}
	}
	return nil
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

// hasImage reports whether an existing or restorable manifest uses a blob.
func (p *imagePurge) hasImage(ctx context.Context, blob SharedBlob) (bool, error) {
	for _, repository := range slices.Concat([]string{p.repository}, blob.Repositories) {
		users, err := p.db.Users(ctx, db.Majority, db.Object{Repository: repository, Digest: blob.Digest})
		if err != nil {
			return false, err
		}
		for user, err := range users.Read(ctx, nil) {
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
