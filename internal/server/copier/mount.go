package copier

import (
	"context"
	"errors"
	"net/http"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxConcurrentMounts limits the mounts of one copy that share the replicas' messages and syncs.
const maxConcurrentMounts = 16

// mountAll mounts the blobs of all pushes. After an error, it starts no further mount.
func (p *plan) mountAll(ctx context.Context, pushes []push) error {
	var blobs []digest.Digest
	isRequired := make(map[digest.Digest]bool)
	for _, next := range pushes {
		for _, blob := range next.blobs {
			wasRequired, isListed := isRequired[blob.Digest]
			if !isListed {
				blobs = append(blobs, blob.Digest)
			}
			isRequired[blob.Digest] = wasRequired || !blob.Optional
		}
	}
	if kv.DeferralOf(ctx) != nil { // No mount waits for the disk, so goroutines would only add work.
		for _, d := range blobs {
			if err := p.mount(ctx, d, isRequired[d]); err != nil {
				return err
			}
		}
		return nil
	}
	g, failed := errgroup.WithContext(context.WithoutCancel(ctx))
	g.SetLimit(maxConcurrentMounts)
	for _, d := range blobs {
		if failed.Err() != nil {
			break
		}
		g.Go(func() error { return p.mount(ctx, d, isRequired[d]) })
	}
	return g.Wait()
}

// mount mounts a blob, like any client only if the destination lacks it.
func (p *plan) mount(ctx context.Context, d digest.Digest, isRequired bool) error {
	_, err := p.store.Blob(ctx, p.Destination.Repository, d)
	if !errors.Is(err, images.ErrBlobUnknown) {
		return err
	}
	exists, err := p.api.mount(ctx, p.Destination.Repository, p.Source.Repository, d)
	if err != nil {
		return err
	}
	if !exists && isRequired {
		return errorf(http.StatusNotFound, "%s@%s is missing or damaged; push the image to the source again", p.Source.Repository, d)
	}
	return nil
}
