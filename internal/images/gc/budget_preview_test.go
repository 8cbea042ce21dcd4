package gc_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// pulledTooMuch returns a budget for two images, and three images that were all just pulled.
func pulledTooMuch(t *testing.T, oldestTags ...string) *budgeted {
	b := newBudgeted(t, 2)
	b.build("ci/app", oldestTags...)
	b.build("ci/app", "b1")
	b.build("ci/app", "b2")
	for _, m := range b.images {
		b.pull("ci/app", m)
	}
	return b
}

func (b *budgeted) preview(opt gc.Options) (expired []gc.Expired) {
	require.NoError(b.T, gc.New(b.Store, opt).ApplyRetention(b.T.Context(), true, func(e gc.Expired) { expired = append(expired, e) }))
	return expired
}

func TestPreviewDefersWhatABudgetWaitsFor(t *testing.T) {
	for name, tags := range map[string][]string{"tagged": {"b0"}, "untagged": nil} {
		t.Run(name, func(t *testing.T) {
			b := pulledTooMuch(t, tags...)
			b.rule.Untagged = time.Hour
			b.Advance(2 * imagestest.Day)
			preview := b.preview(gc.Options{})
			require.Len(t, preview, 1)
			require.Equal(t, b.images[0].Digest, preview[0].Digest)
			b.Advance(preview[0].NotBefore.Sub(b.Now) - time.Second)
			require.Empty(t, b.Retain())
			b.Advance(3 * time.Second)
			require.Len(t, b.Retain(), 1)
		})
	}
}

func TestPreviewDoesNotDeferWhatATeamDeletesNow(t *testing.T) {
	b := pulledTooMuch(t, "b0")
	b.rules.TeamRetention = true
	team := &gc.TeamRules{
		Team:      &policy.Team{Name: "ci", Namespace: "ci"},
		Rules:     []policy.Retention{{Name: "two", Repositories: policy.Patterns{"ci/*"}, Tags: policy.Patterns{"*"}, Newest: 2}},
		IsCurrent: func(context.Context) (bool, error) { return true, nil },
	}
	preview := b.preview(gc.Options{TeamRules: func(context.Context) ([]*gc.TeamRules, error) { return []*gc.TeamRules{team}, nil }})
	require.Len(t, preview, 1)
	require.False(t, preview[0].IsDeferred())
}
