package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// Blocks has the methods of blockadmin.Operator, and runs them in the registry.
type Blocks struct{ client *Client }

// Blocks returns the client for the registry's blocks.
func (c *Client) Blocks() Blocks { return Blocks{c} }

// Plan says what a block would cover.
func (b Blocks) Plan(ctx context.Context, image string, builtOn bool) (*blockadmin.Plan, error) {
	return Get(ctx, b.client, ops.PlanBlock, ops.PlanBlockRequest{Image: image, BuiltOn: builtOn})
}

// Add blocks an image in the whole registry.
func (b Blocks) Add(ctx context.Context, request blockadmin.Request) (*blockadmin.Plan, error) {
	return Do(ctx, b.client, ops.AddBlock, ops.AddBlockRequest(request))
}

// Remove lifts a block.
func (b Blocks) Remove(ctx context.Context, image string, builtOn bool) (*blockadmin.Lifted, error) {
	return Do(ctx, b.client, ops.RemoveBlock, ops.RemoveBlockRequest{Image: image, BuiltOn: builtOn})
}

// List lists the blocks that the user may see.
func (b Blocks) List(ctx context.Context) (*blockadmin.List, error) {
	return Get(ctx, b.client, ops.Blocked, ops.None{})
}
