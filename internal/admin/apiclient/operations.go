package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// Do performs an operation in the registry.
func Do[Request, Result any](ctx context.Context, c *Client, op ops.Op[Request, Result], request Request) (result Result, err error) {
	err = Commands{c}.post(ctx, op.Path, request, &result)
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
