package plan_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

func TestPlanNamesTeamsWhoseRulesResume(t *testing.T) {
	const (
		access    = `policy: {access: [{name: admins, admin: [alice]}], teams: `
		on        = access + `{prefix: teams, retention: true}}`
		off       = access + `{prefix: teams}}`
		suspended = access + `{prefix: other, retention: true}}`
	)
	for _, c := range []struct {
		current, proposed string
		resumes           bool
	}{{off, on, true}, {suspended, on, true}, {on, on, false}, {on, off, false}, {off, suspended, false}} {
		w := newWorld(t)
		w.apply(c.current)
		_, err := w.tokens.Teams().Create(t.Context(), "teams/bank")
		require.NoError(t, err)
		shop, err := w.tokens.Teams().Create(t.Context(), "teams/shop")
		require.NoError(t, err)
		want := w.plan(w.request(c.proposed))
		if c.resumes {
			want.NotChecked = append(want.NotChecked, "the stopped retention rules of these teams, which this change lets resume at once: shop")
		}

		_, err = teamretention.New(w.Store, nil, nil).Save(t.Context(), shop, "", []teamretention.Rule{{Name: "all", Tags: []string{"*"}, Newest: 1}}, "lea")
		require.NoError(t, err)
		got := w.plan(w.request(c.proposed))
		require.ElementsMatch(t, want.NotChecked, got.NotChecked, c)
		want.NotChecked = got.NotChecked
		require.Equal(t, want, got, "the losses and warnings stay")
	}
}
