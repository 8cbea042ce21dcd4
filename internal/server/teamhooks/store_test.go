package teamhooks

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestWebhookThatANewerCopyHasRemovedDoesNotRun(t *testing.T) {
	ctx, records := t.Context(), imagestest.NewStore(t, kvtest.NewMem(1), db.Options{}).Records()
	stored := teams.New(records)
	removed := ""
	stored.Withhold(func(id string) bool { return id == removed })
	shop, err := stored.Create(ctx, "teams/shop")
	require.NoError(t, err)
	definition := Definition{Name: "deploy", URL: "https://ci.example.com/", Format: "cloudevents", Actions: []string{"push"}}
	hook, err := teamlist.Webhooks.Add(ctx, records, shop.ID(), definition, "lea")
	require.NoError(t, err)
	rules := &policy.Rules{Access: &policy.Access{TeamPrefix: "teams"}, TeamWebhooks: policy.Origins{"https://ci.example.com"}}
	s := New(stored, func() *policy.Rules { return rules }, nil)

	running, _, err := s.readRunning(ctx)
	require.NoError(t, err)
	require.Len(t, running, 1)
	removed = hook.ID
	running, _, err = s.readRunning(ctx)
	require.NoError(t, err)
	require.Empty(t, running)
}
