package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// markInSync marks some of three empty groups as in sync, so that the other groups appear wiped.
func markInSync(t *testing.T, c *ellipticstest.Cluster, settings *config.Settings, ids ...uint32) {
	client, err := elliptics.New(elliptics.Config{Remotes: c.Remotes(), WaitTimeout: waitTimeout})
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.Wait(t.Context(), 1, 2, 3))
	servers := groups.New(client, groups.OptionsFor(settings.Storage.Driver))
	for _, g := range ids {
		state, err := servers.SyncState(t.Context(), g)
		require.NoError(t, err)
		require.NoError(t, servers.MarkInSync(t.Context(), g, state.LostAt, 3))
	}
}

func requireReason(t *testing.T, r *running, reason string) {
	t.Helper()
	requireSoon(t, func() bool {
		resp, err := anonymous(t).Try("GET", r.url+"/readyz", nil)
		return err == nil && strings.Contains(resp.Text(), reason)
	}, fmt.Sprintf("/readyz does not say %q", reason))
}

// The state "backfilling" implies progress, so /readyz must name whatever prevents it.
func TestReadyNamesWhatHoldsUpABackfill(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for reason, prepare := range map[string]func(*testing.T, *ellipticstest.Cluster, *config.Settings){
		"this registry is read-only and does not backfill": func(t *testing.T, c *ellipticstest.Cluster, s *config.Settings) {
			markInSync(t, c, s, 2, 3)
			s.Config.Storage.Maintenance.ReadOnly.Enabled = true
		},
		"scrub --accept-loss": func(t *testing.T, c *ellipticstest.Cluster, s *config.Settings) { markInSync(t, c, s, 3) },
		"waits until group 1 accepts writes": func(t *testing.T, c *ellipticstest.Cluster, s *config.Settings) {
			markInSync(t, c, s, 2, 3)
			c.Fail(0, wire.CmdWrite, -1, node.Fault{Status: wire.ErrNoSpace})
		},
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			c := ellipticstest.Start(t, 1, 2, 3)
			settings := configFile{elliptics: onCluster(c, 1, 2, 3)}.load(t)
			prepare(t, c, settings)
			r := run(t, settings)
			_, _ = anonymous(t).Try("POST", r.url+"/v2/app/blobs/uploads/?digest="+digestOf([]byte("x")), strings.NewReader("x")) // reveals a full group
			requireReason(t, r, reason)
		})
	}
}

// "scrub --accept-loss" needs every node, so /readyz must first ask for a node that is down.
func TestReadyNamesStoppedNodeBeforeLostMajority(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	settings := configFile{elliptics: onCluster(c, 1, 2, 3)}.load(t)
	markInSync(t, c, settings, 3)
	r := run(t, settings)
	requireReason(t, r, "scrub --accept-loss")
	c.Stop(2)
	requireReason(t, r, "waits for a node of group 3")
}
