package store

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func namesIn(t testing.TB, r *Records, name string) (names []string) {
	t.Helper()
	l, err := r.List(t.Context(), name)
	require.NoError(t, err)
	entries, more := l.Page("", 1<<20, nil)
	require.False(t, more)
	for _, e := range entries {
		names = append(names, e.Name)
	}
	require.Len(t, names, l.Len())
	alone, more := l.Names("", 1<<20)
	require.False(t, more)
	require.True(t, slices.Equal(names, alone), "Page returns %v, and Names returns %v", names, alone)
	return names
}

// appendAll appends entries in a few large requests, because the in-memory store copies the whole
// list for each request.
func appendAll(t testing.TB, r *Records, list string, entries []format.ListEntry) {
	t.Helper()
	for part := range slices.Chunk(entries, 500) {
		require.NoError(t, r.Append(t.Context(), list, part...))
	}
}

func TestListsOfTwoRegistries(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		store := kvtest.NewMem(groups...)
		a, b := newTestStore(t, store, Options{}), newTestStore(t, store, Options{})
		require.Empty(t, namesIn(t, a, "l"))
		var wg sync.WaitGroup
		for i := range 50 {
			for n, r := range []*Records{a, b} {
				wg.Go(func() {
					require.NoError(t, r.Append(t.Context(), "l", format.Add(fmt.Sprintf("%d-%03d", n, i), r.Now())))
				})
			}
		}
		wg.Wait()
		require.Len(t, namesIn(t, a, "l"), 100)
		require.NoError(t, a.Append(t.Context(), "l", format.Drop("0-007", a.Now())))
		require.Len(t, namesIn(t, b, "l"), 99)
		l, err := b.List(t.Context(), "l")
		require.NoError(t, err)
		require.False(t, l.Has("0-007"))
		page, more := l.Page("0-006", 2, nil)
		require.True(t, more)
		require.Equal(t, "0-008", page[0].Name)
		for _, n := range []int{0, 1, 98, 99, 100} {
			names, more := l.Names("0-006", n)
			entries, others := l.Page("0-006", n, nil)
			require.Equal(t, others, more)
			require.Len(t, names, len(entries))
			for i, e := range entries {
				require.Equal(t, e.Name, names[i])
			}
		}
		// An entry with an older timestamp that arrives after a newer entry changes nothing.
		require.NoError(t, a.Append(t.Context(), "l", format.Add("0-007", 1)))
		require.Len(t, namesIn(t, b, "l"), 99)
	}
}

// In each group, the first entry of a list contains the list's name, regardless of which write
// reaches that group first.
func TestListStoresItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kvtest.NewMem(1, 2, 3)
		r := newTestStore(t, store, Options{})
		store.SetDown(3, true)
		require.NoError(t, r.Append(t.Context(), "l", format.Add("a", r.Now())))
		namesIn(t, r, "l")
		store.SetDown(3, false)
		require.NoError(t, r.Append(t.Context(), "l", format.Add("b", r.Now())))
		for g, m := range store.Values {
			require.Equal(t, "l", format.ListOwner(m["l"].Data), g)
		}
	})
}

// A repair reads a lost list with EachEntry and appends the missing entries. The new list must
// store its name, even if the cache remembers that the lost list had one.
func TestRebuiltListStoresItsName(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		synctest.Test(t, func(t *testing.T) {
			store := kvtest.NewMem(groups...)
			r := newTestStore(t, store, Options{})
			entry := format.Add("a", r.Now())
			require.NoError(t, r.Append(t.Context(), "l", entry))
			synctest.Wait()
			require.NoError(t, r.lists.Get("l").fetch(t.Context(), len(groups)))
			for _, values := range store.Values {
				delete(values, "l")
			}

			_, _, err := r.EachEntry(t.Context(), "l", func(format.ListEntry) {})
			require.NoError(t, err)
			_, isCached := r.Known("l", "a")
			require.True(t, isCached, "Append needs the cached entries to detect a wrong clock")
			require.NoError(t, r.Append(t.Context(), "l", entry))
			synctest.Wait()
			for group, values := range store.Values {
				require.Equal(t, "l", format.ListOwner(values["l"].Data), group)
			}
		})
	}
}

func TestListReplicasAreRepaired(t *testing.T) {
	store := kvtest.NewMem(1, 2, 3)
	r := newTestStore(t, store, Options{})
	store.SetDown(3, true)
	require.NoError(t, r.Append(t.Context(), "l", format.Add("a", r.Now()), format.Add("b", r.Now())))
	store.SetDown(3, false)
	require.NoError(t, r.Append(t.Context(), "l", format.Drop("a", r.Now())))
	require.Equal(t, []string{"b"}, namesIn(t, r, "l"))
	_, err := r.lists.Get("l").Compact(t.Context(), worthCompacting)
	require.NoError(t, err)
	store.SetDown(1, true)
	require.Equal(t, []string{"b"}, namesIn(t, newTestStore(t, store, Options{}), "l"))
}

// After compaction has removed names from a list, a reader that had cached the list does not return
// those names any more.
func TestCompactedListIsReloaded(t *testing.T) {
	racetest.SkipSequential(t)
	synctest.Test(t, func(t *testing.T) {
		store := kvtest.NewMem(1)
		now := time.Now()
		r := newTestStore(t, store, Options{Now: func() time.Time { return now }})
		other := newTestStore(t, store, Options{})
		names := 3000
		var added, dropped []format.ListEntry
		for i := range names {
			added = append(added, format.Add(fmt.Sprintf("%04d", i), r.Now()))
		}
		appendAll(t, r, "l", added)
		require.Len(t, namesIn(t, other, "l"), names)
		for i := range names {
			if i%3 > 0 {
				dropped = append(dropped, format.Drop(fmt.Sprintf("%04d", i), r.Now()))
			}
		}
		appendAll(t, r, "l", dropped)
		now = now.Add(20 * time.Minute)
		before := len(store.Values[1]["l"].Data)
		_, err := r.lists.Get("l").Compact(t.Context(), worthCompacting)
		require.NoError(t, err)
		require.Less(t, len(store.Values[1]["l"].Data), before/2)
		require.Len(t, namesIn(t, other, "l"), names/3)
		require.Len(t, namesIn(t, r, "l"), names/3)
	})
}

// observed is a store that calls the hook "begins" before each read at offset 0.
type observed struct {
	*kvtest.Mem
	begins func()
}

func (s *observed) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if offset == 0 && s.begins != nil {
		s.begins()
	}
	return s.Mem.Read(ctx, group, key, offset, size)
}

// While one reader reloads a compacted list, other readers still see the previous state of the
// list.
func TestCompactedListIsNeverEmpty(t *testing.T) {
	store := &observed{Mem: kvtest.NewMem(1)}
	r := newTestStore(t, store, Options{})
	require.NoError(t, r.Append(t.Context(), "l", format.Add("a", r.Now()), format.Add("b", r.Now())))
	require.Len(t, namesIn(t, r, "l"), 2)
	b := format.Add("b", r.Now())
	store.Values[1]["l"] = kvtest.Stored{Data: b.Append(nil), Timestamp: r.Now(), Flags: format.FlagsList}
	reads := 0
	store.begins = func() {
		reads++
		_, known := r.Known("l", "b")
		require.True(t, known)
	}
	require.Equal(t, []string{"b"}, namesIn(t, r, "l"))
	require.Positive(t, reads)
}

// A reader has learned of a name in a list from only one group. Later, all groups remove the name
// from the list, and compaction drops its tombstone. The name must then disappear from the reader's
// cache, even if that one group is unreachable.
func TestForgottenNameDoesNotStayInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kvtest.NewMem(1, 2, 3)
		now := time.Now()
		opt := Options{Now: func() time.Time { return now }}
		reader, writer := newTestStore(t, store, opt), newTestStore(t, store, opt)
		require.NoError(t, writer.Append(t.Context(), "l", format.Add("a", writer.Now())))
		x := format.Add("x", writer.Now())
		late := kv.Write{Data: [][]byte{x.Append(nil)}, Timestamp: x.Timestamp, Flags: format.FlagsList, Append: true}
		require.NoError(t, store.Write(t.Context(), 3, "l", late))
		store.SetDown(1, true) // take group 1 down, so that the majority includes group 3
		require.Equal(t, []string{"a", "x"}, namesIn(t, writer, "l"))
		require.Equal(t, []string{"a", "x"}, namesIn(t, reader, "l"))
		store.SetDown(1, false)
		require.NoError(t, writer.Append(t.Context(), "l", format.Drop("x", writer.Now())))
		var others []format.ListEntry
		for range quorum.CompactMin / 10 {
			others = append(others, format.Add("other", writer.Now()))
		}
		appendAll(t, writer, "l", others)
		now = now.Add(25 * time.Hour)
		_, err := writer.lists.Get("l").Compact(t.Context(), worthCompacting)
		require.NoError(t, err)
		store.SetDown(3, true)
		require.Equal(t, []string{"a", "other"}, namesIn(t, newTestStore(t, store, opt), "l"))
		require.Equal(t, []string{"a", "other"}, namesIn(t, reader, "l"))
	})
}

// damagedGroup is a store in which one group cannot read its lists.
type damagedGroup struct {
	*kvtest.Mem
	group uint32
}

func (s *damagedGroup) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if group == s.group {
		return kv.Value{}, kv.ErrCorrupt
	}
	return s.Mem.Read(ctx, group, key, offset, size)
}

func (s *damagedGroup) Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	return s.Mem.Read(ctx, group, key, offset, size)
}

// Repairing a replica of a list keeps the tombstones of dropped names, because another group may
// have missed the removal of a name.
func TestRenewedListKeepsDroppedNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &damagedGroup{Mem: kvtest.NewMem(1, 2, 3)}
		r := newTestStore(t, store, Options{})
		require.NoError(t, r.Append(t.Context(), "l", format.Add("a", r.Now()), format.Add("b", r.Now())))
		store.SetDown(3, true)
		require.NoError(t, r.Append(t.Context(), "l", format.Drop("a", r.Now())))
		store.SetDown(3, false)
		store.group = 2
		require.NoError(t, r.Renew(t.Context(), "l"))
		store.group = 0
		store.SetDown(1, true)
		require.Equal(t, []string{"b"}, namesIn(t, newTestStore(t, store, Options{}), "l"))
	})
}

// ListEverywhere fails if the replica of any group is corrupted.
func TestListEverywhereFailsOnCorruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kvtest.NewMem(1, 2, 3)
		r := newTestStore(t, store, Options{})
		for i := range 3 {
			require.NoError(t, r.Append(t.Context(), "l", format.Add(fmt.Sprint(i), r.Now())))
		}
		l, err := r.ListEverywhere(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, 3, l.Len())
		store.Values[2]["l"].Data[len(store.Values[2]["l"].Data)/2] ^= 1
		_, err = r.ListEverywhere(t.Context(), "l")
		require.ErrorIs(t, err, kv.ErrCorrupt)
		store.SetDown(1, true)
		_, err = r.ListEverywhere(t.Context(), "l")
		require.Error(t, err)
	})
}

func TestListCacheIsBounded(t *testing.T) {
	store := kvtest.NewMem(1)
	r := newTestStore(t, store, Options{ListMemory: 1 << 20})
	for i := range 200 {
		name := fmt.Sprint("l", i)
		var entries []format.ListEntry
		for j := range 200 {
			entries = append(entries, format.Add(fmt.Sprintf("%0100d", j), r.Now()))
		}
		require.NoError(t, r.Append(t.Context(), name, entries...))
		require.Len(t, namesIn(t, r, name), 200)
		require.LessOrEqual(t, r.lists.short.bytes+r.lists.long.bytes, int64(1<<20))
	}
	name := fmt.Sprintf("%0100d", 7)
	_, known := r.Known("l0", name)
	require.False(t, known)
	require.Len(t, namesIn(t, r, "l0"), 200)
	e, known := r.Known("l0", name)
	require.True(t, known)
	require.False(t, e.Dropped())
}

func TestOnlyLongListsInUseTakeSpareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, spare = 64 << 10, 1 << 20
		r := newTestStore(t, kvtest.NewMem(1), Options{ListMemory: limit})
		require.Zero(t, r.lists.long.spare, "an explicit limit is final")
		r.lists.long.spare = spare
		cachedAfter := func(prefix string, lists, names int) int {
			for i := range lists {
				for j := range names {
					require.NoError(t, r.Append(t.Context(), fmt.Sprint(prefix, i), format.Add(fmt.Sprintf("%02000d", j), r.Now())))
				}
				require.Len(t, namesIn(t, r, fmt.Sprint(prefix, i)), names)
			}
			return int(r.lists.short.bytes + r.lists.long.bytes)
		}
		require.Less(t, cachedAfter("short", 100, 1), limit)
		cached := cachedAfter("long", 100, 10)
		require.Greater(t, cached, spare)
		require.LessOrEqual(t, cached, limit+spare)
		time.Sleep(maxIdle)
		require.Less(t, cachedAfter("later", 1, 10), limit)
	})
}

func TestShortListsDoNotFillTheCache(t *testing.T) {
	r := newTestStore(t, kvtest.NewMem(1), Options{ListMemory: 1 << 20})
	var entries []format.ListEntry
	for i := range 200 {
		entries = append(entries, format.Add(fmt.Sprint(i), r.Now()))
	}
	require.NoError(t, r.Append(t.Context(), "long", entries...))
	require.Len(t, namesIn(t, r, "long"), 200)
	for i := range 2000 {
		require.Empty(t, namesIn(t, r, fmt.Sprint("short", i)))
	}
	require.Less(t, len(r.lists.byKey), 100)
	_, known := r.Known("long", "7")
	require.True(t, known)
}

// A reader that has cached a list reads only the entries that were appended since then.
func TestListIsNotReadTwice(t *testing.T) {
	racetest.SkipSequential(t)
	store := kvtest.NewMem(1)
	r := newTestStore(t, store, Options{})
	var entries []format.ListEntry
	for i := range 10_000 {
		entries = append(entries, format.Add(fmt.Sprintf("%05d", i), r.Now()))
	}
	appendAll(t, r, "l", entries)
	namesIn(t, r, "l")
	require.NoError(t, r.Append(t.Context(), "l", format.Add("last", r.Now())))
	calls := store.Calls
	l, err := r.List(t.Context(), "l")
	require.NoError(t, err)
	require.True(t, l.Has("last"))
	require.Equal(t, calls+1, store.Calls)
}

// renewing is a store that interferes with the compaction of a list. In group 1, it replaces the
// compaction's write with an append of a newer entry for a name that is already in the list. The
// other groups do not get that entry.
type renewing struct {
	*kvtest.Mem
	entry format.ListEntry
	// toNewest simulates a bug in which compaction removes an entry as soon as any group has a
	// newer entry for the same name.
	toNewest bool
}

func (s *renewing) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if w.IfSum == nil { // not a compaction
		return s.Mem.Write(ctx, group, key, w)
	}
	if group == 1 {
		return s.Mem.Write(ctx, 1, key, kv.Write{Data: [][]byte{s.entry.Append(nil)}, Flags: format.FlagsList, Append: true})
	}
	if s.toNewest {
		var kept []byte
		format.EachListEntry(bytes.Join(w.Data, nil), func(e format.ListEntry, b []byte) {
			if e.Name != s.entry.Name || !s.entry.Wins(&e) {
				kept = append(kept, b...)
			}
		})
		w.Data = [][]byte{kept}
	}
	return s.Mem.Write(ctx, group, key, w)
}

// Compaction of a group's replica removes an entry only if the same replica has a newer entry for
// the name. A newer entry in another group is not enough, because that group may lose its data.
func TestCompactionTrustsNoOtherGroup(t *testing.T) {
	racetest.SkipSequential(t)
	synctest.Test(t, func(t *testing.T) {
		for _, toNewest := range []bool{false, true} {
			store := &renewing{Mem: kvtest.NewMem(1, 2, 3), toNewest: toNewest}
			r := newTestStore(t, store, Options{})
			require.NoError(t, r.Append(t.Context(), "l", format.Add("user", r.Now())))
			var others []format.ListEntry
			for range quorum.CompactMin / 10 {
				others = append(others, format.Add("other", r.Now()))
			}
			appendAll(t, r, "l", others)
			store.entry = format.Add("user", r.Now())
			before := len(store.Values[2]["l"].Data)
			_, err := r.lists.Get("l").Compact(t.Context(), worthCompacting)
			require.NoError(t, err)
			require.Less(t, len(store.Values[2]["l"].Data), before/2)
			store.SetDown(1, true)
			kept := slices.Contains(namesIn(t, newTestStore(t, store.Mem, Options{}), "l"), "user")
			require.Equal(t, !toNewest, kept)
		}
	})
}
