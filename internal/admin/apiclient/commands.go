package apiclient

import (
	"cmp"
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// commandTimeout is longer than the registry's own limit for the routes of the commands.
const commandTimeout = 31 * time.Minute

// Commands has the methods of imageadmin.Operator, and runs them in the registry.
type Commands struct{ client *Client }

// Commands returns the client for the daily commands. It shares the connections of c.
func (c *Client) Commands() Commands { return Commands{c.withTimeout(commandTimeout)} }

// Resolve returns the stored name of a repository.
func (c Commands) Resolve(ctx context.Context, repository string) (imageadmin.ResolvedName, error) {
	return Get(ctx, c.client.withTimeout(requestTimeout), ops.Resolve, ops.ResolveRequest{Repository: repository})
}

// List returns a page of tags or repositories.
func (c Commands) List(ctx context.Context, within images.ImageRef, after string) (*imageadmin.ListPage, error) {
	return Get(ctx, c.client.withTimeout(requestTimeout), ops.List, ops.ListRequest{Within: within.String(), After: after})
}

// Deleted lists the deletions that the login can undo.
func (c Commands) Deleted(ctx context.Context, within string) (*imageadmin.DeletionList, error) {
	return Get(ctx, c.client, ops.Deleted, ops.DeletedRequest{Within: within})
}

// Copy copies one image.
func (c Commands) Copy(ctx context.Context, request ops.CopyRequest) (ops.Copied, error) {
	return Do(ctx, c.client, ops.Copy, request)
}

// History returns the history of a tag.
func (c Commands) History(ctx context.Context, image images.ImageRef) (*imageadmin.History, error) {
	return Get(ctx, c.client, ops.History, ops.HistoryRequest{Image: image.String()})
}

// Space measures repositories.
func (c Commands) Space(ctx context.Context, q imageadmin.SpaceQuery) (*imageadmin.SpaceReport, error) {
	return Get(ctx, c.client, ops.Space, ops.SpaceRequest(q))
}

// Remove removes images. It removes none unless the login may remove all. It sends opt.Yes only if
// the registry asks for it, because earlier versions refuse the parameter.
func (c Commands) Remove(ctx context.Context, wanted []images.ImageRef, opt imageadmin.RemoveOptions) (*imageadmin.Removals, error) {
	names := make([]string, len(wanted))
	for i, image := range wanted {
		names[i] = image.String()
	}
	request := ops.RemoveRequest{Images: names, DryRun: opt.DryRun}
	result, err := Do(ctx, c.client, ops.Remove, request)
	if opt.Yes && result != nil && result.NeedsYes {
		request.Yes = true
		result, err = Do(ctx, c.client, ops.Remove, request)
	}
	return cmp.Or(result, new(imageadmin.Removals)), err
}

// RemoveRepository removes a repository in one request, so it reports no progress. It treats
// opt.Yes as Remove does.
func (c Commands) RemoveRepository(ctx context.Context, repository string, opt imageadmin.RemoveOptions, _ imageadmin.Progress) (*imageadmin.RemovedRepository, error) {
	request := ops.RemoveRepositoryRequest{Repository: repository, DryRun: opt.DryRun}
	result, err := Do(ctx, c.client, ops.RemoveRepository, request)
	if opt.Yes && result != nil && result.NeedsYes {
		request.Yes = true
		return Do(ctx, c.client, ops.RemoveRepository, request)
	}
	return result, err
}

// Undelete restores a tag, an image, or a repository.
func (c Commands) Undelete(ctx context.Context, image images.ImageRef, dryRun bool) (*imageadmin.Restoration, error) {
	return Do(ctx, c.client, ops.Undelete, ops.UndeleteRequest{Image: image.String(), DryRun: dryRun})
}

// SetDismissed dismisses a problem or undoes that, and reports whether anything has changed.
func (c Commands) SetDismissed(ctx context.Context, id string, dismissed bool) (changed bool, err error) {
	result, err := Do(ctx, c.client, ops.Dismiss, ops.DismissRequest{ID: id, Undo: !dismissed})
	return result.Changed, err
}
