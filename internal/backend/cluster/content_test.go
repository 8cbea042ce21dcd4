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

// One member has two old chunks that the others lack. The chunk that a record names spreads to all
// members, and the other chunk is discarded.
func TestOnlyUnnamedChunksAreDiscarded(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		const named, garbage = 0, 1
		s.form(s.names...)
		holder := s.names[0]
		require.NoError(t, writeRecord(t.Context(), s.at(holder).Store(), named))
		store := s.at(holder).Store()
		for _, i := range []int{named, garbage} {
			old := replicated.Attributes{Flags: format.FlagsChunk, Timestamp: timestamp() - format.Timestamp(30*24*time.Hour)}
			require.NoError(t, store.StoreChunk(t.Context(), store.ID(chunkKey(i)), replicated.Chunk{Attributes: old, Data: storedChunk(i)}))
		}
		for _, name := range s.names {
			s.at(name).Store().Backfill()
			s.requireComplete(s.names...)
		}
		for _, name := range s.names {
			require.NoError(t, readImage(t.Context(), s.disk(name), named), name)
			_, err := s.at(name).Store().LocalChunk(t.Context(), store.ID(chunkKey(garbage)))
			require.ErrorIs(t, err, wire.ErrNotFound, name)
		}
	})
}

// A comparison of chunks includes a member as soon as that member answers, even if the stream of
// Raft messages has not reconnected yet. Otherwise, it would miss chunks that only this member has.
func TestReturnedMemberListsItsChunksAtOnce(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		network, returning := s.at(s.names[0]).network, s.names[2]
		id := uint64(s.at(returning).Self().ID)
		// The stream reconnects once per second, which can happen before the restart has finished.
		for attempt := 0; attempt == 0 || network.Err(id) == nil; attempt++ {
			require.Less(t, attempt, 20, "the stream always reconnects first")
			s.kill(returning)
			time.Sleep(5*time.Second + time.Duration(attempt)*300*time.Millisecond)
			s.restart(returning, s.names...)
		}
		_, _, err := replicated.Transport{Network: network}.List(t.Context(), id, wire.ID{})
		require.NoError(t, err)
	})
}
