package engine

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRecordSurvivesReopen(t *testing.T) {
	fs := newMemFS()
	s := newStore(t, Options{FS: fs})
	info := Info{Size: 5, Reserved: 7, Timestamp: Time{Sec: 1, Nsec: 2}, UserFlags: 3, Flags: 4}
	require.NoError(t, update(s, key(1), func(*Snapshot) *Change {
		return &Change{Data: [][]byte{[]byte("he"), []byte("llo")}, Size: 5, Reserved: 7, Timestamp: Time{Sec: 1, Nsec: 2}, UserFlags: 3, Flags: 4}
	}))
	require.NoError(t, set(s, key(2), nil))
	require.NoError(t, set(s, key(3), []byte("gone")))
	require.NoError(t, remove(s, key(3)))
	large := pattern(1, 5<<20+17)
	require.NoError(t, set(s, key(4), large))
	for range 2 {
		snap, err := s.Get(context.Background(), key(1))
		require.NoError(t, err)
		require.Equal(t, info, snap.Info())
		snap.Close()
		requireRecord(t, s, key(1), []byte("hello"))
		requireRecord(t, s, key(2), []byte{})
		requireMissing(t, s, key(3))
		requireRecord(t, s, key(4), large)
		require.Equal(t, int64(3), s.Stats().Records)
		require.NoError(t, s.Close())
		s = newStore(t, Options{FS: fs})
	}
}

func TestChangesOfParts(t *testing.T) {
	s := newStore(t, Options{})
	change := func(c Change) {
		t.Helper()
		require.NoError(t, update(s, key(1), func(*Snapshot) *Change { return &c }))
	}
	require.NoError(t, set(s, key(1), []byte("0123456789")))
	change(Change{Data: [][]byte{[]byte("ab")}, Offset: 3, Size: 10}) // write in the middle of the record
	requireRecord(t, s, key(1), []byte("012ab56789"))
	change(Change{Data: [][]byte{[]byte("X")}, Offset: 12, Size: 13}) // write after a gap
	requireRecord(t, s, key(1), []byte("012ab56789\x00\x00X"))
	change(Change{Size: 4}) // truncate
	requireRecord(t, s, key(1), []byte("012a"))
	change(Change{Size: 6}) // truncated data does not reappear
	requireRecord(t, s, key(1), []byte("012a\x00\x00"))
	change(Change{Data: [][]byte{[]byte("new")}, Size: 3})
	requireRecord(t, s, key(1), []byte("new"))
}

func TestReadParts(t *testing.T) {
	s := newStore(t, Options{})
	want := pattern(2, 300_000)
	for at := 0; at < len(want); at += 50_001 { // read boundaries do not align with extents
		require.NoError(t, add(s, key(1), want[at:min(at+50_001, len(want))]))
	}
	snap, err := s.Get(context.Background(), key(1))
	require.NoError(t, err)
	defer snap.Close()
	for _, r := range [][2]int{{0, 1}, {0, 300_000}, {65_535, 2}, {65_536, 65_536}, {49_999, 100_004}, {299_999, 1}, {300_000, 0}} {
		got := make([]byte, r[1])
		require.NoError(t, snap.ReadAt(got, int64(r[0])))
		require.True(t, bytes.Equal(want[r[0]:r[0]+r[1]], got), "%d bytes from %d", r[1], r[0])
	}
	require.ErrorIs(t, snap.ReadAt(make([]byte, 1), 300_000), io.ErrUnexpectedEOF)
	require.ErrorIs(t, snap.ReadAt(make([]byte, 2), 299_999), io.ErrUnexpectedEOF)
}

// A record with very many appends stays fast to read, and is not rewritten repeatedly.
func TestManyAppends(t *testing.T) {
	s := newStore(t, Options{Sync: SyncNone})
	var want []byte
	const appends, size = 3000, 100
	for i := range appends {
		part := pattern(i, size)
		want = append(want, part...)
		require.NoError(t, add(s, key(1), part))
	}
	requireRecord(t, s, key(1), want)
	snap, err := s.Get(context.Background(), key(1))
	require.NoError(t, err)
	defer snap.Close()
	require.Less(t, len(snap.rec.extents), 100)
	require.Less(t, s.Stats().FileBytes, int64(20*appends*(size+headerSize)))
}

// A snapshot is not affected by later changes to the record.
func TestSnapshotIsolation(t *testing.T) {
	s := newStore(t, Options{SegmentSize: 1 << 20})
	old := pattern(1, 700_000)
	require.NoError(t, set(s, key(1), old))
	snap, err := s.Get(context.Background(), key(1))
	require.NoError(t, err)
	require.NoError(t, set(s, key(1), []byte("new")))
	for i := range 4 { // fill more segments, so that the segment with the old version can be reclaimed
		require.NoError(t, set(s, key(2), pattern(i, 700_000)))
	}
	require.NoError(t, s.Compact(context.Background()))
	got := make([]byte, len(old))
	require.NoError(t, snap.ReadAt(got, 0))
	require.True(t, bytes.Equal(old, got))
	snap.Close()
	snap.Close() // Close is idempotent
	requireRecord(t, s, key(1), []byte("new"))
}

func TestUpdateSeesTheNewestState(t *testing.T) {
	s := newStore(t, Options{})
	require.NoError(t, set(s, key(1), []byte("one")))
	// The second compare-and-swap must see the result of the first.
	swap := func(from, to string) bool {
		swapped := false
		require.NoError(t, update(s, key(1), func(old *Snapshot) *Change {
			b := make([]byte, old.Info().Size)
			require.NoError(t, old.ReadAt(b, 0))
			if string(b) != from {
				return nil
			}
			swapped = true
			return &Change{Data: [][]byte{[]byte(to)}, Size: uint64(len(to))}
		}))
		return swapped
	}
	require.True(t, swap("one", "two"))
	require.False(t, swap("one", "three"))
	requireRecord(t, s, key(1), []byte("two"))
}

// A record that is changed, moved, or removed during an iteration is visited in its newest state.
func TestIterateSeesChangesAhead(t *testing.T) {
	s := newStore(t, Options{SegmentSize: 32 << 10})
	want := map[Key][]byte{}
	for i := range 30 {
		want[key(i)] = pattern(i, 3000)
		require.NoError(t, set(s, key(i), want[key(i)]))
	}
	require.NoError(t, s.Iterate(t.Context(), Key{}, lastKey(), func(k Key, snap *Snapshot) error {
		switch k {
		case key(0):
			want[key(1)] = []byte("changed")
			delete(want, key(2))
			require.NoError(t, errors.Join(set(s, key(1), want[key(1)]), remove(s, key(2))))
		case key(3):
			require.NoError(t, s.Compact(t.Context()))
			require.Positive(t, s.Stats().Copied)
		}
		b := make([]byte, snap.Info().Size)
		require.NoError(t, snap.ReadAt(b, 0))
		require.Equal(t, want[k], b)
		delete(want, k)
		return nil
	}))
	require.Empty(t, want)
}

func TestIterateInOrder(t *testing.T) {
	s := newStore(t, Options{})
	for i := range 100 {
		require.NoError(t, set(s, key(99-i), pattern(99-i, 10+i)))
	}
	require.NoError(t, remove(s, key(50)))
	var seen []Key
	require.NoError(t, s.Iterate(context.Background(), Key{}, lastKey(), func(k Key, snap *Snapshot) error {
		seen = append(seen, k)
		b := make([]byte, snap.Info().Size)
		return snap.ReadAt(b, 0)
	}))
	require.Len(t, seen, 99)
	for i := 1; i < len(seen); i++ {
		require.Negative(t, bytes.Compare(seen[i-1][:], seen[i][:]))
	}
}

// An iterator triggers a sync instead of waiting for the interval, in every sync mode.
func TestIterateDoesNotWaitForTheInterval(t *testing.T) {
	for _, mode := range []SyncMode{SyncInterval, SyncNone} {
		s := newStore(t, Options{Sync: mode, SyncInterval: time.Hour})
		for i := range 3 {
			require.NoError(t, set(s, key(i), pattern(i, 10)))
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			seen := 0
			err := s.Iterate(ctx, Key{}, lastKey(), func(Key, *Snapshot) error { seen++; return nil })
			cancel()
			require.NoError(t, err, "mode %v", mode)
			require.Equal(t, i+1, seen)
		}
	}
}

func TestClosed(t *testing.T) {
	s := newStore(t, Options{})
	require.NoError(t, s.Close())
	require.ErrorIs(t, set(s, key(1), nil), ErrClosed)
	_, err := get(s, key(1))
	require.ErrorIs(t, err, ErrClosed)
	require.NoError(t, s.Close())
}

func TestSyncModes(t *testing.T) {
	for _, mode := range []SyncMode{SyncAlways, SyncInterval, SyncNone} {
		fs := newMemFS()
		s := newStore(t, Options{FS: fs, Sync: mode})
		setPatterns(t, s, 50, 1000)
		require.NoError(t, s.Close())
		s = newStore(t, Options{FS: fs, Sync: mode})
		requirePatterns(t, s, 50, 1000)
		got, err := ParseSyncMode(mode.String())
		require.NoError(t, err)
		require.Equal(t, mode, got)
	}
	_, err := ParseSyncMode("sometimes")
	require.ErrorContains(t, err, "always, interval or none")
}
