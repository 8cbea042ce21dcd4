package cluster

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A member accepts no further chunk while all of its memory for incoming chunks is in use.
func TestChunksWaitForMemory(t *testing.T) {
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		from, to := s.clusters[s.names[0]], s.clusters[s.names[1]]
		send := func(timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return replicated.Transport{Network: from.network}.SendChunk(ctx, uint64(to.Self().ID), wire.ID{1}, replicated.Attributes{Flags: format.FlagsChunk}, strings.NewReader("x"), 1)
		}
		var releases []func()
		for {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			release, err := to.Store().Admit(ctx)
			cancel()
			if err != nil {
				require.ErrorContains(t, err, "too many chunks")
				break
			}
			releases = append(releases, release)
			require.Less(t, len(releases), 1000, "there is no limit")
		}
		require.Error(t, send(time.Second))
		for _, release := range releases {
			release()
		}
		require.NoError(t, send(time.Minute))
	})
}
