package plan

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// compareWebhooks finds the running webhooks of teams that the proposal would stop.
func (c *comparison) compareWebhooks(ctx context.Context) error {
	if len(c.current.rules.TeamWebhooks) == 0 {
		return nil
	}
	stored, err := teamhooks.Stored(ctx, c.Tokens.Teams())
	if kv.IsDamage(err) {
		c.gap("the webhooks of teams, which are damaged")
		return nil
	}
	for _, h := range stored {
		if why := h.WhyStopped(c.proposed.rules); why != "" && h.WhyStopped(c.current.rules) == "" {
			c.removed("webhook", fmt.Sprintf("%s of team %s", h.Name, h.Team.Name), "sends events, because %s", why)
		}
	}
	return err
}
