package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestPauseStopsTheChangesOfAllMembers(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		send := func(holder string, action replicated.PauseAction) error {
			return s.at(s.names[0]).pause(t.Context(), replicated.Pause{Holder: holder, Action: action, IsLocal: true})
		}
		requireWrites := func(want error) {
			for _, name := range s.names {
				require.ErrorIs(t, writeRecord(t.Context(), s.at(name).Store(), 0), want, name)
			}
		}
		s.write(s.names[0], 0)

		require.NoError(t, send("first", replicated.BeginPause))
		require.ErrorContains(t, send("second", replicated.BeginPause), "another repair")
		require.Error(t, send("second", replicated.EndPause))
		for range 3 {
			time.Sleep(20 * time.Second)
			requireWrites(replicated.ErrPaused)
			require.NoError(t, send("first", replicated.RenewPause))
		}
		s.requireWritten(s.names[1], 1)
		require.NoError(t, send("first", replicated.EndPause))
		requireWrites(nil)

		require.NoError(t, send("crashed", replicated.BeginPause))
		time.Sleep(time.Minute)
		requireWrites(nil)

		require.NoError(t, send("third", replicated.BeginPause))
		s.stop(s.names[2])
		require.ErrorContains(t, send("third", replicated.RenewPause), `cannot pause the changes of "reg3"`)
		s.startAll(s.names[2])
		require.ErrorContains(t, send("third", replicated.RenewPause), "interrupted")
	})
}
