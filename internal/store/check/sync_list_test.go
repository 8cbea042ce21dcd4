package check_test

import (
	"bytes"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func newStore(t *testing.T, groups kv.Store) *store.Records {
	t.Helper()
	s, err := store.New(groups, store.Options{ChunkSize: 128 << 10})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// syncAll repairs all copies of all records.
func syncAll(t *testing.T, groups *kvtest.Mem) (all []check.Finding) {
	t.Helper()
	c := check.NewChecker(newStore(t, groups), check.Options{Repair: true, Grace: store.MinContentGrace})
	list, err := c.Slice(t.Context(), 0, 1)
	require.NoError(t, err)
	for _, s := range list {
		found, err := c.Sync(t.Context(), s)
		require.NoError(t, err)
		all = append(all, found...)
	}
	return all
}

// The only intact replica of a list has missed the entry that the others have lost.
func TestScrubKeepsDamageOfAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		r := newStore(t, groups)
		require.NoError(t, r.Append(t.Context(), "users:x", format.Add("a", r.Now())))
		groups.SetDown(3, true)
		require.NoError(t, r.Append(t.Context(), "users:x", format.Add(string(make([]byte, 200)), r.Now())))
		require.NoError(t, r.Close())
		groups.SetDown(3, false)
		groups.Damage(1, "users:x")
		groups.Damage(2, "users:x")
		require.Contains(t, fmt.Sprint(syncAll(t, groups)), "too few groups have an intact replica")
		_, err := newStore(t, groups).List(t.Context(), "users:x")
		require.ErrorIs(t, err, store.ErrListDamaged)
	})
}

// Checker.Sync, which the "scrub" command runs, also covers lists and records outside the directory
// tree. It copies them to a new group, and repairs their damaged replicas.
func TestScrubOfUnlistedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		r := newStore(t, groups)
		w := r.NewWriter(t.Context(), "blob:x")
		_, err := w.Write(kvtest.Random(300_000, 1))
		require.NoError(t, err)
		content, inline, err := w.Flush(t.Context())
		require.NoError(t, err)
		require.NoError(t, r.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: r.Now(), Name: "blob:x", Content: content, Inline: inline}))
		for i := range 5 {
			require.NoError(t, r.Append(t.Context(), "users:x", format.Add(fmt.Sprint(i), r.Now())))
		}
		groups.RemovePrefix(3, "")
		groups.Damage(2, "users:x")
		require.NotEmpty(t, syncAll(t, groups))
		require.Len(t, groups.Keys(3, ""), len(groups.Keys(1, "")))
		require.Empty(t, syncAll(t, groups), "all is well now")
		groups.SetDown(1, true)
		groups.SetDown(2, true)
		alone := newStore(t, oneGroup{groups, 3})
		l, err := alone.List(t.Context(), "users:x")
		require.NoError(t, err)
		require.Equal(t, 5, l.Len())
		rec, err := alone.Read(t.Context(), "blob:x")
		require.NoError(t, err)
		b := make([]byte, 300_000)
		reader := alone.Reader(t.Context(), rec, 0, -1)
		_, err = io.ReadFull(reader, b)
		require.NoError(t, err)
		require.True(t, bytes.Equal(kvtest.Random(300_000, 1), b))
		require.NoError(t, reader.Close())
	})
}

// oneGroup exposes only one group of a store.
type oneGroup struct {
	*kvtest.Mem
	group uint32
}

func (s oneGroup) Groups() []uint32 { return []uint32{s.group} }

// A ballot contains the Paxos promises of one group, so a repair must never copy a ballot to
// another group (see quorum.TestRepairedBallotsDecideAnew).
func TestScrubLeavesBallotsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		r := newStore(t, groups)
		for _, value := range []string{"a", "b"} {
			_, err := r.Decide(t.Context(), "ballot:"+value, []byte(value))
			require.NoError(t, err)
		}
		older := groups.Values[2]["ballot:b"]
		promise, err := format.DecodeBallot("ballot:b", older.Data)
		require.NoError(t, err)
		promise.Promised.Timestamp += format.Stamps
		newer := older
		newer.Data = promise.Encode()
		groups.Values[2]["ballot:b"] = newer
		delete(groups.Values[3], "ballot:b")
		var before []map[string]string
		for g := range uint32(3) {
			before = append(before, groups.Snapshot(g+1, "ballot:"))
		}
		for range 2 {
			syncAll(t, groups)
		}
		for g := range uint32(3) {
			require.Equal(t, before[g], groups.Snapshot(g+1, "ballot:"), "group %d", g+1)
		}
	})
}

// An append does not make a list readable, so it must not keep Sync from discarding the list. A
// record that was written again is readable, and stays.
func TestAcceptLossAfterConcurrentWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, groups := t.Context(), kvtest.NewMem(1, 2, 3)
		r := newStore(t, groups)
		writeDamaged := func(key string, flags uint64) {
			for _, g := range groups.Groups() {
				w := kv.Write{Data: [][]byte{[]byte("damaged")}, Timestamp: r.Now(), Flags: flags, Append: true}
				require.NoError(t, groups.Write(ctx, g, key, w))
			}
		}
		writeDamaged("pulled:app", format.FlagsList)
		writeDamaged("blob:x", format.RecordFlags("blob:x"))
		c := check.NewChecker(r, check.Options{Repair: true, Consent: check.DiscardUnreadable})
		listed, err := c.Slice(ctx, 0, 1)
		require.NoError(t, err)

		writeDamaged("pulled:app", format.FlagsList)
		require.NoError(t, r.Write(ctx, &format.Record{State: format.StateLive, Timestamp: r.Now(), Name: "blob:x"}))
		for _, copies := range listed {
			_, err := c.Sync(ctx, copies)
			require.NoError(t, err)
		}
		require.Empty(t, syncAll(t, groups))
		rec, err := r.Read(ctx, "blob:x")
		require.NoError(t, err)
		require.True(t, rec.Exists())
	})
}

// A registry that has cached a damaged list does not notice when Sync discards the list. Its next
// append must still create a readable list.
func TestAppendToDiscardedList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, groups := t.Context(), kvtest.NewMem(1)
		r := newStore(t, groups)
		for i := range 5 {
			require.NoError(t, r.Append(ctx, "users:x", format.Add(fmt.Sprint(i), r.Now())))
		}
		groups.Damage(1, "users:x")
		_, err := r.List(ctx, "users:x")
		require.ErrorIs(t, err, store.ErrListDamaged)
		groups.RemovePrefix(1, "users:x")
		require.NoError(t, r.Append(ctx, "users:x", format.Add("new", r.Now())))
		require.Empty(t, syncAll(t, groups))
	})
}
