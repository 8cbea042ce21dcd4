package teamretention

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Stored returns the rules of all teams that have any, ordered by team, for warnings. It includes
// rules that are stopped or have not started, and leaves IsCurrent nil.
func Stored(ctx context.Context, records *store.Records) (stored []*gc.TeamRules, _ error) {
	values, err := readValues(ctx, records)
	if err != nil {
		return nil, err
	}
	if len(values) == 0 {
		return nil, nil
	}
	current, err := teams.New(records).Read(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range current.All() {
		if saved := decode(t, values[t.ID()]); len(saved.Rules) > 0 {
			stored = append(stored, &gc.TeamRules{Team: t.Team, Rules: saved.compiled})
		}
	}
	return stored, nil
}

// StoredFor returns the result of Stored for one repository, or nil if the rules are unreadable.
// Such rules delete nothing.
func StoredFor(ctx context.Context, records *store.Records, repository string) []*policy.Retention {
	stored, _ := Stored(ctx, records)
	for _, rules := range stored {
		if rules.Team.Has(repository) {
			return rules.Retained(repository)
		}
	}
	return nil
}
