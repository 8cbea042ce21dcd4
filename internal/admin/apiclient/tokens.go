package apiclient

import (
	"context"
	"encoding/json"
)

// Tokens decodes the response of /ui/access, which lists the tokens that the login manages.
func (c *Client) Tokens(ctx context.Context, result any) error {
	return c.call(ctx, "access", nil, nil, result)
}

// RevokeToken revokes the token with the given ID.
func (c *Client) RevokeToken(ctx context.Context, id string) error {
	body, err := json.Marshal(map[string]string{"id": id})
	if err != nil {
		return err
	}
	return c.call(ctx, "tokens/revoke", nil, body, new(struct{}))
}
