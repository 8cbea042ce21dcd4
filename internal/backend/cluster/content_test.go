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

// A machine receives no chunk while its memory for them is in use.
func TestChunksWaitForRoom(t *testing.T) {
	s := newSite(t, 2)
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	from, to := s.clusters[s.names[0]], s.clusters[s.names[1]]
	give := func(patience time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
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
	require.Error(t, give(time.Second))
	for _, release := range releases {
		release()
	}
	require.NoError(t, give(time.Minute))
}
