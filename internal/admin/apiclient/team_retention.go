package apiclient

import (
	"context"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// TeamRetention returns a team's own retention rules.
func (c *Client) TeamRetention(ctx context.Context, team string) (result ops.TeamRetention, err error) {
	err = c.call(ctx, "team/"+url.PathEscape(team)+"/retention", nil, nil, &result)
	return result, err
}

// PreviewRetention is like Do, but waits longer, because the registry reads all of the team's tags.
func (c Commands) PreviewRetention(ctx context.Context, request ops.PreviewRetentionRequest) (ops.RetentionPreview, error) {
	return Do(ctx, c.client, ops.PreviewRetention, request)
}
