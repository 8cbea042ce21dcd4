package teamhooks

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

// Owned is a webhook with its team.
type Owned struct {
	*Hook
	Team *teams.Team
}

// Stored returns the webhooks of all teams, ordered by team, whether or not they run.
func Stored(ctx context.Context, of *teams.Store) (stored []Owned, _ error) {
	entries, err := teamlist.Webhooks.Read(ctx, of.Records())
	if err != nil {
		return nil, err
	}
	if len(entries) == 0 {
		return nil, nil
	}
	current, err := of.Read(ctx)
	if err != nil {
		return nil, err
	}
	byTeam := make(map[string][]teamlist.Entry)
	for _, e := range entries {
		byTeam[e.Owner] = append(byTeam[e.Owner], e)
	}
	for _, t := range current.All() {
		for _, h := range decode(t, byTeam[t.ID()]) {
			stored = append(stored, Owned{h, t})
		}
	}
	return stored, nil
}

func whyClosed(rules *policy.Rules, t *policy.Team) string {
	switch {
	case len(rules.TeamWebhooks) == 0:
		return "policy.teams.webhooks lists no address"
	case !rules.Access.IsActive(t):
		return "the team is suspended"
	}
	return ""
}

// WhyStopped returns why the webhook sends nothing under some rules, or "".
func (h Owned) WhyStopped(rules *policy.Rules) string {
	switch why := whyClosed(rules, h.Team.Team); {
	case why != "":
		return why
	case h.isUnreadable:
		return "this version of the registry cannot read it"
	case !rules.TeamWebhooks.Allow(h.URL):
		return "policy.teams.webhooks no longer lists its address"
	}
	return ""
}
