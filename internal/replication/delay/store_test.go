package delay

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// newStores returns the stores of two registries on the same three groups.
func newStores(t *testing.T) (stores [2]*Store) {
	groups := kvtest.NewMem(1, 2, 3)
	for i := range stores {
		records, err := store.New(groups, store.Options{})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, records.Close()) })
		stores[i] = NewStore(records)
	}
	return stores
}

func mustRead(t *testing.T, s *Store, tag string) Stored {
	stored, err := s.Read(t.Context(), "docker.io/app", tag)
	require.NoError(t, err)
	return stored
}

// The model holds if the state passes through the storage, and two registries take turns.
func TestModelWithStorage(t *testing.T) {
	longtest.Skip(t)
	stores, r := newStores(t), rand.New(rand.NewPCG(1, 0))
	for seed := range seedtest.Range(t, 0, 25) { // The names of some tags begin with those of others.
		require.NoError(t, simulate(seed, func(_ Tag, o Observation, rules Rules) Tag {
			s := stores[r.IntN(2)]
			old := mustRead(t, s, fmt.Sprint(seed))
			next := old.Next(o, rules)
			require.NoError(t, s.Write(t.Context(), old, next))
			return next
		}))
	}
}

func TestSlowComparisonDoesNotUndoARelease(t *testing.T) {
	stores := newStores(t)
	first, fix := digest.FromString("first"), digest.FromString("fix")
	require.NoError(t, stores[0].Write(t.Context(), mustRead(t, stores[0], "1"), Tag{}.Serve(first)))
	slow := mustRead(t, stores[0], "1")
	old := mustRead(t, stores[1], "1")
	require.NoError(t, stores[1].Write(t.Context(), old, old.Serve(fix)))
	require.NoError(t, stores[0].Write(t.Context(), slow, Tag{Served: slow.Served, Waiting: []Candidate{{Digest: fix, Since: time.Now()}}}))
	require.Equal(t, Tag{Served: []digest.Digest{first, fix}}, mustRead(t, stores[0], "1").Tag)
}

func TestInvalidEntriesAreSkipped(t *testing.T) {
	s, d := newStores(t)[0], string(digest.FromString(""))
	for _, name := range []string{"a", "a:1@sha256:1", "a/../b:1@" + d, "a:?@" + d, "a@" + d} {
		e := format.Add(name, s.records.Now())
		e.Size = 1
		require.NoError(t, s.records.Append(t.Context(), db.DelayedList, e))
	}
	waiting, err := s.Waiting(t.Context(), "")
	require.NoError(t, err)
	require.Empty(t, waiting)
}

// fullDisk accepts only the writes that may use the reserve.
type fullDisk struct{ *kvtest.Mem }

func (d fullDisk) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if kv.PriorityOf(ctx) < kv.PriorityReserve {
		return kv.ErrNoSpace
	}
	return d.Mem.Write(ctx, group, key, w)
}

func TestStateChangesOnAFullDisk(t *testing.T) {
	records, err := store.New(fullDisk{kvtest.NewMem(1)}, store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	s, first := NewStore(records), digest.FromString("first")
	require.NoError(t, s.Write(t.Context(), mustRead(t, s, "1"), Tag{}.Serve(first)))
	require.Equal(t, first, mustRead(t, s, "1").Current())
}
