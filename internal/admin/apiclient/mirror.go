package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Mirror has the methods of mirroradmin.Operator, and runs them in the registry. Its lists include
// only what the user may see.
type Mirror struct{ client *Client }

// Mirror returns the client for the registry's pull-through cache.
func (c *Client) Mirror() Mirror { return Mirror{c} }

// Block blocks an image, and removes it from the cache.
func (m Mirror) Block(ctx context.Context, image images.ImageRef, opt mirroradmin.BlockOptions) (*mirroradmin.BlockResult, error) {
	return Do(ctx, m.client, ops.Block, ops.BlockRequest{Image: image.String(), Reason: opt.Reason, Yes: opt.Yes, DryRun: opt.DryRun})
}

// Unblock lifts a block.
func (m Mirror) Unblock(ctx context.Context, image images.ImageRef) (*mirroradmin.BlockEntry, error) {
	return Do(ctx, m.client, ops.Unblock, ops.MirroredImage{Image: image.String()})
}

// Blocked lists the blocks of the cache.
func (m Mirror) Blocked(ctx context.Context) (*mirroradmin.BlockList, error) {
	list, err := m.client.Blocks().List(ctx)
	if err != nil {
		return nil, err
	}
	return &list.BlockList, nil
}

// Waiting lists the waiting images. It fails with status 404 if no upstream has a delay.
func (m Mirror) Waiting(ctx context.Context) (*mirroradmin.WaitingList, error) {
	return Get(ctx, m.client, ops.Waiting, ops.None{})
}

// Release lets a delayed tag serve its waiting image at once.
func (m Mirror) Release(ctx context.Context, image images.ImageRef) (*mirroradmin.ReleasedImage, error) {
	return Do(ctx, m.client, ops.Release, ops.MirroredImage{Image: image.String()})
}
