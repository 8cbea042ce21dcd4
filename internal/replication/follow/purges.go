package follow

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// stillServedError names the images that need a layer which the source has purged.
type stillServedError struct{ images []string }

func (e stillServedError) Error() string {
	return "the source has purged a layer of these images, which are still served here; purge them here too: " + problem.Examples(e.images)
}

// copyPurges refuses what the source has purged from a repository, and serves it again once the
// source has it. It deletes nothing, because a source's word must not destroy its backup.
func (f *Follower) copyPurges(ctx context.Context, repository string, held []images.FollowedBlock, answer *images.SourceBlocks) error {
	isHeld := make(map[digest.Digest]bool)
	var ended, manifests, layers []images.FollowedBlock
	for _, b := range held {
		if b.IsPurge() {
			isHeld[b.Digest] = true
		}
		if b.IsPurge() && slices.Contains(answer.Present, b.Digest) {
			ended = append(ended, b)
		}
	}
	for _, b := range answer.Purged {
		if isHeld[b.Digest] {
			continue
		}
		isStored, err := f.stores(ctx, repository, b)
		if err != nil {
			return err
		}
		purge := images.FollowedBlock{SourceBlock: b, Repository: repository, Source: f.opt.Name}
		switch {
		case isStored && b.IsLayer:
			layers = append(layers, purge)
		case isStored:
			manifests = append(manifests, purge)
		}
	}
	if err := f.store.ChangeFollowedBlocks(ctx, manifests, ended); err != nil {
		return err
	}
	return f.refuseUnusedLayers(ctx, repository, layers)
}

// stores reports whether a repository has purged content, even if only for a restore.
func (f *Follower) stores(ctx context.Context, repository string, purge images.SourceBlock) (_ bool, err error) {
	if purge.IsLayer {
		_, err = f.store.BlobEvenIfDeleted(ctx, repository, purge.Digest)
	} else {
		_, err = f.store.ManifestEvenIfDeleted(ctx, repository, purge.Digest)
	}
	switch {
	case errors.Is(err, images.ErrBlobUnknown), errors.Is(err, images.ErrManifestUnknown):
		return false, nil
	case images.IsLost(err): // A repair may bring it back.
		return true, nil
	}
	return err == nil, err
}

// refuseUnusedLayers refuses the purged layers that no served manifest lists. For the others, it
// fails with a stillServedError.
func (f *Follower) refuseUnusedLayers(ctx context.Context, repository string, layers []images.FollowedBlock) error {
	if len(layers) == 0 {
		return nil
	}
	l, err := f.store.StoredDenylist(ctx)
	if err != nil {
		return err
	}
	var unused []images.FollowedBlock
	var served []string
	for _, layer := range layers {
		users, err := f.servedUsersOf(ctx, l, repository, layer.Digest)
		if err != nil {
			return err
		}
		if len(users) == 0 {
			unused = append(unused, layer)
		}
		served = append(served, users...)
	}
	if err := f.store.ChangeFollowedBlocks(ctx, unused, nil); err != nil {
		return err
	}
	if len(served) > 0 {
		slices.Sort(served)
		return stillServedError{slices.Compact(served)}
	}
	return nil
}

// servedUsersOf names the live manifests that list a layer, and that l does not refuse.
func (f *Follower) servedUsersOf(ctx context.Context, l *denylist.List, repository string, layer digest.Digest) (names []string, _ error) {
	users, err := f.store.ManifestBackrefs(ctx, repository, layer)
	if err != nil {
		return nil, err
	}
	for _, d := range users {
		m, err := f.store.Manifest(ctx, repository, d)
		if errors.Is(err, images.ErrManifestUnknown) || images.IsLost(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		block, err := f.store.Judge(l).OfManifest(ctx, denylist.Place{Repository: repository}, m)
		if err != nil {
			return nil, err
		}
		if block == nil {
			names = append(names, images.Name(repository, "", d))
		}
	}
	return names, nil
}
