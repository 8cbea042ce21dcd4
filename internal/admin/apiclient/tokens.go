package apiclient

import (
	"context"
	"encoding/json"
)

// Tokens requests the list of tokens that the user may manage from /ui/access, and decodes the JSON
// response into result.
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
