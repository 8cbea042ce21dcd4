package apiclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// commandTimeout is longer than the registry's own limit for the routes of the commands.
const commandTimeout = 31 * time.Minute

// Commands has the methods of imageadmin.Operator, and runs them in the registry. A refusal of the
// work is an imageadmin.Error, and a refusal of the login is an *Error.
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
	err = c.get(ctx, "commands/name", url.Values{"repository": {repository}}, &name)
	return name, err
}

// List returns a page of tags or repositories.
func (c Commands) List(ctx context.Context, within images.ImageRef, after string) (*imageadmin.ListPage, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	page := new(imageadmin.ListPage)
	return page, c.get(ctx, "commands/ls", url.Values{"within": {within.String()}, "after": {after}}, page)
}

// History returns the history of a tag.
func (c Commands) History(ctx context.Context, image images.ImageRef) (*imageadmin.History, error) {
	history := new(imageadmin.History)
	return history, c.get(ctx, "commands/history", url.Values{"image": {image.String()}}, history)
}

// Space measures repositories.
func (c Commands) Space(ctx context.Context, q imageadmin.SpaceQuery) (*imageadmin.SpaceReport, error) {
	query := url.Values{"within": {q.Within}, "unique": {strconv.FormatBool(q.Unique)}, "exact": {strconv.FormatBool(q.Exact)}}
	report := new(imageadmin.SpaceReport)
	return report, c.get(ctx, "commands/du", query, report)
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

// CreateToken sends a request to /ui/tokens/create, and decodes the new token into result.
func (c Commands) CreateToken(ctx context.Context, request, result any) error {
	return c.post(ctx, "tokens/create", request, result)
}

func (c Commands) get(ctx context.Context, path string, query url.Values, result any) error {
	return classify(c.client.call(ctx, path, query, nil, result))
}

func (c Commands) post(ctx context.Context, path string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	err = c.client.call(ctx, path, nil, body, result)
	if response, ok := errors.AsType[*Error](err); ok && response.Result != nil {
		return errors.Join(classify(err), json.Unmarshal(response.Result, result))
	}
	return classify(err)
}

var kindOfStatus = map[int]imageadmin.Kind{
	http.StatusBadRequest: imageadmin.Invalid,
	http.StatusNotFound:   imageadmin.Unknown,
	http.StatusConflict:   imageadmin.Refused,
}

// classify converts an error response into the error that a local Operator would have returned.
func classify(err error) error {
	response, ok := errors.AsType[*Error](err)
	switch {
	case !ok:
		return err
	case response.Message == notTheAPI && response.Status == http.StatusNotFound:
		return fmt.Errorf("%w; a repository is a separate argument after the URL", err)
	case response.Message == notTheAPI:
		return err
	case response.Message == "There is no such page." || strings.HasPrefix(response.Message, "Unknown parameter"):
		return errors.New("the registry is too old to run this command by URL; upgrade all of its machines, or run the command on the server")
	}
	if kind, ok := kindOfStatus[response.Status]; ok {
		return imageadmin.Error{Kind: kind, Err: errors.New(response.Message)}
	}
	return err
}
