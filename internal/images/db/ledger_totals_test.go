package db

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// After each entry of a random log, with ties, duplicates, and late entries, the running totals
// equal a sum over the entire list.
func TestTotalsMatchTheList(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 1))
		list := store.NewList("ledger:")
		running := newTotals(nil)
		for step := range 200 {
			e := randomEntry(r, format.Timestamp(1+step/20))
			list.Add(e.Append(nil))
			running.Add(e.Append(nil))

			require.Equal(t, list.Len(), running.names+len(running.claims.open))
			for _, lastClaim := range []string{"", "a", "b"} {
				selected := func(name string) bool { return ClaimID(name) <= lastClaim }
				require.Equal(t, sumOf(list, selected), running.withClaims(selected), "seed %d, step %d", seed, step)
			}
		}
	}
}

func randomEntry(r *rand.Rand, earliest format.Timestamp) format.ListEntry {
	item := QuotaItem{
		Kind:       []itemKind{ItemBlob, ItemManifest, ItemTag}[r.IntN(3)],
		Repository: fmt.Sprint("r", r.IntN(3)),
		Digest:     digest.FromString(fmt.Sprint(r.IntN(2))),
		Tag:        "t",
		Size:       r.Int64N(3),
	}
	e := item.PermanentEntry(earliest + format.Timestamp(r.IntN(3)))
	e.Name += []string{"", "", ClaimSeparator + "a", ClaimSeparator + "b"}[r.IntN(4)]
	if r.IntN(2) == 0 {
		e = format.Drop(e.Name, e.Timestamp)
	}
	return e
}

// Compacting a ledger by its totals keeps the same entries as compacting the entire list, even if
// another registry appends an entry at any point of the compaction.
func TestCompactionByTotalsMatchesTheList(t *testing.T) {
	const key = "ledger:"
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 2))
			mem := kvtest.NewMem(1)
			interrupted := &interruptedStore{Store: mem, reads: int(seed % 5)}
			records := newRecords(t, interrupted)
			earliest := records.Groups().ForgetBefore() - 1 // Some tombstones may be dropped.
			want := store.NewList(key)
			add := func(e format.ListEntry) {
				want.Add(e.Append(nil))
				require.NoError(t, records.Append(t.Context(), key, e))
			}
			add(format.ListEntry{Type: format.ListFence, Timestamp: earliest})
			add(format.ListEntry{Type: format.ListFence, Timestamp: earliest + 1})
			for range 200 {
				add(randomEntry(r, earliest))
			}
			interrupted.interrupt = func() { add(format.Add("tr:late", earliest)) }
			ledger := NewLedgers(records, func(repository string) bool { return repository != "r0" }).cache.Get(key)
			for range 3 {
				_, err := ledger.Compact(t.Context(), func(before, after int) bool { return after < before })
				require.NoError(t, err)
			}

			got, err := records.List(t.Context(), key)
			require.NoError(t, err)
			require.Equal(t, slices.Collect(want.All()), slices.Collect(got.All()), "seed %d", seed)
			require.Equal(t, want.Fence(), got.Fence())
			for e := range want.WithTombstones() {
				_, isKept := got.Get(e.Name)
				require.Equal(t, !e.Dropped() || e.Timestamp > earliest+1, isKept, "seed %d, %+v", seed, e)
			}
			log := mem.Values[1][key].Data
			require.Equal(t, key, format.ListOwner(log))
			require.Equal(t, format.CompactedList(log, func(string, format.Timestamp) bool { return false }), log)
		})
	}
}

// A reader can miss that a log was rewritten, if the same entry happens to end at the same offset.
// Its totals must then not decide what the log keeps.
func TestCompactionAfterAMissedRewrite(t *testing.T) {
	const key = "ledger:"
	mem := kvtest.NewMem(1)
	records := newRecords(t, mem)
	ledger := NewLedgers(records, nil).cache.Get(key)
	for _, tag := range []string{"tr:old", "tr:new"} {
		log := new(format.Add("tr:last", 1)).Append(new(format.Add(tag, 1)).Append(nil))
		require.NoError(t, mem.Write(t.Context(), 1, key, kv.Write{Data: [][]byte{log}}))
		_, err := ledger.Compact(t.Context(), func(before, after int) bool { return after < before })
		require.NoError(t, err)
		require.Equal(t, log, mem.Values[1][key].Data)
	}
}

// A ledger gets loaded even if no reader has time for more than a part of it.
func TestInterruptedLoadResumes(t *testing.T) {
	const key, tags = "ledger:", 5000
	interrupted := &interruptedStore{Store: kvtest.NewMem(1)}
	records := newRecords(t, interrupted)
	var entries []format.ListEntry
	for i := range tags {
		entries = append(entries, format.Add(fmt.Sprintf("tr:%02000d", i), 1))
	}
	require.NoError(t, records.Append(t.Context(), key, entries...))
	ledgers := NewLedgers(records, nil)
	for attempt := range 20 {
		ctx, cancel := context.WithCancel(t.Context())
		interrupted.reads = 2
		interrupted.interrupt = cancel
		used, err := ledgers.Used(ctx, key)
		cancel()
		if err == nil {
			require.Positive(t, attempt)
			require.EqualValues(t, tags, used.Tags)
			return
		}
	}
	t.Fatal("each attempt has started over")
}

// interruptedStore calls interrupt after the given number of reads.
type interruptedStore struct {
	kv.Store
	reads     int
	interrupt func()
}

func (s *interruptedStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if ctx.Err() != nil {
		return kv.Value{}, ctx.Err()
	}
	v, err := s.Store.Read(ctx, group, key, offset, size)
	if s.reads--; s.reads == 0 {
		s.interrupt()
	}
	return v, err
}

func newRecords(t *testing.T, backend kv.Store) *store.Records {
	t.Helper()
	records, err := store.New(backend, store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	return records
}

func TestFinishedClaimsAreForgotten(t *testing.T) {
	claims := newClaimSet()
	claims.apply(new(format.Add("open", 1)))
	for i := range 3 * claimGeneration {
		claims.apply(new(format.Drop(fmt.Sprint(i), 1)))
		claims.apply(new(format.Add(fmt.Sprint(max(0, i-100)), 1))) // a late duplicate
	}
	require.Len(t, claims.open, 1)
	require.LessOrEqual(t, len(claims.finished)+len(claims.finishedEarlier), 2*claimGeneration)
}

func sumOf(list *store.List, selected func(name string) bool) (sum Tally) {
	sizes := make(map[string]int64)
	for e := range list.All() {
		if selected(e.Name) {
			sizes[CountKey(e.Name)] = max(sizes[CountKey(e.Name)], int64(e.Size))
		}
	}
	for key, size := range sizes {
		sum.Bytes += size
		if itemKind(key[0]) == ItemTag {
			sum.Tags++
		}
	}
	return sum
}
