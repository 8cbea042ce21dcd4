package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Mirror has the methods of mirroradmin.Operator, and runs them in the registry. Its lists include
// only what the user may see.
type Mirror struct{ client *Client }

// Mirror returns the client for the registry's pull-through cache.
func (c *Client) Mirror() Mirror { return Mirror{c} }

// Block blocks an image, and removes it from the cache. The reason may be "".
func (m Mirror) Block(ctx context.Context, image images.ImageRef, reason string) (*mirroradmin.BlockResult, error) {
	request := imageRequest(image)
	if reason != "" {
		request["reason"] = reason
	}
	result := new(mirroradmin.BlockResult)
	return result, m.client.callWith(ctx, "mirror/block", request, result)
}

// Unblock lifts a block.
func (m Mirror) Unblock(ctx context.Context, image images.ImageRef) (*mirroradmin.BlockEntry, error) {
	result := new(mirroradmin.BlockEntry)
	return result, m.client.callWith(ctx, "mirror/unblock", imageRequest(image), result)
}

// Blocked lists the blocks.
func (m Mirror) Blocked(ctx context.Context) (*mirroradmin.BlockList, error) {
	result := new(mirroradmin.BlockList)
	return result, m.client.callWith(ctx, "blocked", nil, result)
}

// Waiting lists the waiting images. It fails with status 404 if no upstream has a delay.
func (m Mirror) Waiting(ctx context.Context) (*mirroradmin.WaitingList, error) {
	result := new(mirroradmin.WaitingList)
	return result, m.client.callWith(ctx, "waiting", nil, result)
}

// Release lets a delayed tag serve its waiting image at once.
func (m Mirror) Release(ctx context.Context, image images.ImageRef) (*mirroradmin.ReleasedImage, error) {
	result := new(mirroradmin.ReleasedImage)
	return result, m.client.callWith(ctx, "mirror/release", imageRequest(image), result)
}

func imageRequest(image images.ImageRef) map[string]any {
	return map[string]any{"image": image.String()}
}
