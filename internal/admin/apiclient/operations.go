package apiclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"reflect"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// Do performs an operation in the registry. After an error, the result describes the finished part
// of the work, if the registry has reported any.
func Do[Request, Result any](ctx context.Context, c *Client, op ops.Op[Request, Result], request Request) (result Result, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return result, err
	}
	err = c.call(ctx, op.Path, nil, body, &result)
	if response, ok := errors.AsType[*Error](err); ok && response.Result != nil {
		err = errors.Join(err, json.Unmarshal(response.Result, &result))
	}
	if isUnanswered(err) {
		err = fmt.Errorf("the registry did not answer in time, but may still make the change, so check for it before you try again: %w", err)
	}
	return result, err
}

// isUnanswered reports whether a request has timed out after it may have reached the registry.
func isUnanswered(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "dial" {
		return false
	}
	return errors.Is(err, context.DeadlineExceeded)
}

// Get sends a query to the registry.
func Get[Request, Result any](ctx context.Context, c *Client, query ops.Query[Request, Result], request Request) (result Result, err error) {
	values := make(url.Values)
	for field, value := range reflect.ValueOf(request).Fields() {
		name := field.Tag.Get("query")
		if list, ok := value.Interface().([]string); ok {
			values[name] = list
		} else if !value.IsZero() {
			values.Set(name, fmt.Sprint(value))
		}
	}
	err = c.call(ctx, query.Path, values, nil, &result)
	return result, err
}

// Tokens returns the tokens that the login manages.
func (c *Client) Tokens(ctx context.Context) ([]ops.Token, error) {
	var result struct{ Tokens []ops.Token }
	err := c.call(ctx, "access", nil, nil, &result)
	return result.Tokens, err
}

// TeamList holds the teams that the login may see.
type TeamList struct {
	Teams []ops.Team `json:"teams"`
}

// Teams returns the login's teams, or all teams for an administrator. The notices say what the list
// omits.
func (c *Client) Teams(ctx context.Context) (list TeamList, notices []string, err error) {
	var result struct {
		TeamList
		Notices []string
	}
	err = c.call(ctx, "teams", nil, nil, &result)
	return result.TeamList, result.Notices, err
}
