package apiclient

import (
	"context"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// TeamImmutable returns a team's own immutability rules.
func (c *Client) TeamImmutable(ctx context.Context, team string) (result ops.TeamImmutable, err error) {
	err = c.call(ctx, "team/"+url.PathEscape(team)+"/immutable", nil, nil, &result)
	return result, err
}

// TeamWebhooks returns a team's webhooks.
func (c *Client) TeamWebhooks(ctx context.Context, team string) (result ops.TeamWebhooks, err error) {
	err = c.call(ctx, "team/"+url.PathEscape(team)+"/webhooks", nil, nil, &result)
	return result, err
}
