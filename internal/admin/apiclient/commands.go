package apiclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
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
func (c *Client) Commands() Commands {
	patient := *c.http
	patient.Timeout = commandTimeout
	return Commands{&Client{base: c.base, credentials: c.credentials, http: &patient}}
}

// Resolve returns the stored name of a repository.
func (c Commands) Resolve(ctx context.Context, repository string) (name imageadmin.ResolvedName, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err = c.client.call(ctx, "commands/name", url.Values{"repository": {repository}}, nil, &name)
	return name, err
}

// List returns a page of tags or repositories.
func (c Commands) List(ctx context.Context, within images.ImageRef, after string) (*imageadmin.ListPage, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	page := new(imageadmin.ListPage)
	return page, c.client.call(ctx, "commands/ls", url.Values{"within": {within.String()}, "after": {after}}, nil, page)
}

// Deleted lists the deletions that the login can undo.
func (c Commands) Deleted(ctx context.Context, within string) (*imageadmin.DeletionList, error) {
	list := new(imageadmin.DeletionList)
	return list, c.client.call(ctx, "commands/deleted", url.Values{"within": {within}}, nil, list)
}

// Copy copies one image.
func (c Commands) Copy(ctx context.Context, request ops.CopyRequest) (ops.Copied, error) {
	return Do(ctx, c.client, ops.Copy, request)
}

// History returns the history of a tag.
func (c Commands) History(ctx context.Context, image images.ImageRef) (*imageadmin.History, error) {
	history := new(imageadmin.History)
	return history, c.client.call(ctx, "commands/history", url.Values{"image": {image.String()}}, nil, history)
}

// Space measures repositories.
func (c Commands) Space(ctx context.Context, q imageadmin.SpaceQuery) (*imageadmin.SpaceReport, error) {
	query := url.Values{"within": {q.Within}, "unique": {strconv.FormatBool(q.Unique)}, "exact": {strconv.FormatBool(q.Exact)}}
	report := new(imageadmin.SpaceReport)
	query.Set("partial", strconv.FormatBool(q.Partial))
	return report, c.client.call(ctx, "commands/du", query, nil, report)
}

// Remove removes images. It removes none unless the login may remove all.
func (c Commands) Remove(ctx context.Context, wanted []images.ImageRef, dryRun bool) (*imageadmin.Removals, error) {
	names := make([]string, len(wanted))
	for i, image := range wanted {
		names[i] = image.String()
	}
	result := new(imageadmin.Removals)
	return result, c.post(ctx, "commands/rm", map[string]any{"image": names, "dry_run": dryRun}, result)
}

// RemoveRepository removes a repository in one request, so it reports no progress.
func (c Commands) RemoveRepository(
	ctx context.Context, repository string, dryRun bool, _ imageadmin.Progress,
) (result *imageadmin.RemovedRepository, err error) {
	err = c.post(ctx, "commands/repository-rm", map[string]any{"repository": repository, "dry_run": dryRun}, &result)
	return result, err
}

// Undelete restores a tag, an image, or a repository.
func (c Commands) Undelete(ctx context.Context, image images.ImageRef, dryRun bool) (result *imageadmin.Restoration, err error) {
	err = c.post(ctx, "commands/undelete", map[string]any{"image": image.String(), "dry_run": dryRun}, &result)
	return result, err
}

// SetDismissed dismisses a problem or undoes that, and reports whether anything has changed.
func (c Commands) SetDismissed(ctx context.Context, id string, dismissed bool) (changed bool, err error) {
	var result struct{ Changed bool }
	err = c.post(ctx, "dismiss", map[string]any{"id": id, "undo": !dismissed}, &result)
	return result.Changed, err
}

func (c Commands) post(ctx context.Context, path string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	err = c.client.call(ctx, path, nil, body, result)
	if response, ok := errors.AsType[*Error](err); ok && response.Result != nil {
		return errors.Join(err, json.Unmarshal(response.Result, result))
	}
	if isUnanswered(err) {
		return fmt.Errorf("the registry did not answer in time, but may still make the change, so check for it before you try again: %w", err)
	}
	return err
}

// isUnanswered reports whether a request has timed out after it may have reached the registry.
func isUnanswered(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "dial" {
		return false
	}
	return errors.Is(err, context.DeadlineExceeded)
}
