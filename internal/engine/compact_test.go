package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// compactUntilDone runs background compaction until it finds no more work, and returns the bytes
// written.
func compactUntilDone(t testing.TB, s *DB) int64 {
	t.Helper()
	for range 30 {
		before, segments := s.Stats().Copied, s.Stats().Segments
		require.NoError(t, s.compactSegments(context.Background(), compactBelow, 0))
		if after := s.Stats(); after.Copied == before && after.Segments == segments {
			return after.Copied
		}
	}
	require.Fail(t, "an idle store compacts without end", "%d bytes copied, %d segments", s.Stats().Copied, s.Stats().Segments)
	return 0
}

// Compaction of an idle store eventually stops, no matter how much was deleted. This also holds if
// old segments still contain live data, and it holds after a restart.
func TestCompactionOfDeletionsEnds(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	const records = 4000
	for name, kept := range map[string]func(i int) bool{
		"all deleted":      func(int) bool { return false },
		"old ones stay":    func(i int) bool { return i < records/4 },
		"some stay":        func(i int) bool { return i%7 == 0 },
		"the newest stays": func(i int) bool { return i == records-1 },
	} {
		t.Run(name, func(t *testing.T) {
			fs := newMemFS()
			opt := Options{FS: fs, SegmentSize: 64 << 10, Sync: SyncNone}
			s := newStore(t, opt)
			setPatterns(t, s, records, 100)
			live := 0
			for i := range records {
				if kept(i) {
					live += headerSize + 100
				} else {
					require.NoError(t, remove(s, key(i)))
				}
			}
			copied := compactUntilDone(t, s)
			require.Less(t, copied, int64(2*records*headerSize))
			require.Equal(t, copied, compactUntilDone(t, s), "further compactions copy nothing")
			st := s.Stats()
			if name == "all deleted" || name == "the newest stays" {
				require.LessOrEqual(t, st.Segments, 2)
			}
			require.NoError(t, s.Close())

			s = newStore(t, opt)
			compactUntilDone(t, s)
			require.NoError(t, s.Close())
			require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir)))
			s = newStore(t, opt)
			for i := range records {
				if kept(i) {
					requireRecord(t, s, key(i), pattern(i, 100))
				} else {
					requireMissing(t, s, key(i))
				}
			}
		})
	}
}

// Compaction keeps a tombstone as long as an older segment contains its key. Otherwise the record
// would come back if the index were lost.
func TestCompactionKeepsTombstones(t *testing.T) {
	fs := newMemFS()
	opt := Options{FS: fs, SegmentSize: 32 << 10}
	s := newStore(t, opt)
	setPatterns(t, s, 6, 5000) // fill the first segment, most of which stays live
	require.NoError(t, set(s, key(99), pattern(99, 1500)))
	require.NoError(t, remove(s, key(2)))
	require.EqualValues(t, 2, s.active.id)
	for i := range 12 {
		require.NoError(t, set(s, key(100+i%2), pattern(i, 5000)))
	}
	first := segmentFiles(t, fs)[0]
	second := s.segments[2]
	require.NoError(t, s.compactSegment(context.Background(), second, 0))
	require.NotContains(t, segmentFiles(t, fs), filepath.Base(second.path))
	require.Contains(t, segmentFiles(t, fs), first)
	require.NoError(t, s.Close())
	require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir)))
	s = newStore(t, opt)
	requireMissing(t, s, key(2))
	requireRecord(t, s, key(1), pattern(1, 5000))
}

// If the store crashes right after a compaction, the index on disk must not refer to the files that
// the compaction has removed.
func TestCrashAfterCompaction(t *testing.T) {
	racetest.SkipSequential(t)
	for round := range 4 {
		fs := vfs.NewCrashableMem()
		opt := Options{FS: fs, SegmentSize: 64 << 10}
		s := newStore(t, opt)
		setPatterns(t, s, 100, 3000)
		// Flush now, so that the index on disk has the records' old locations.
		require.NoError(t, s.index.flush(context.Background()))
		// The index on disk stores the log position up to which it is complete. Overwrite the
		// records twice, so that compaction also removes the segment that contains that position.
		for _, n := range []int{3000, 100} {
			for i := range 100 {
				if i%3 > 0 {
					require.NoError(t, set(s, key(i), pattern(i+1000, n)))
				}
			}
		}
		before := len(segmentFiles(t, fs))
		require.NoError(t, s.compactSegments(context.Background(), compactBelow, 0))
		require.Less(t, len(segmentFiles(t, fs)), before)
		opt.FS = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0})
		opt.MinFree, opt.Logger = 1, quiet
		if round%2 == 1 {
			require.NoError(t, opt.FS.RemoveAll(filepath.Join("store", indexDir)))
		}
		r, err := Open("store", opt)
		require.NoError(t, err)
		require.Zero(t, r.LastLoss())
		for i := range 100 {
			want := pattern(i, 3000)
			if i%3 > 0 {
				want = pattern(i+1000, 100)
			}
			requireRecord(t, r, key(i), want)
		}
		require.NoError(t, r.Close())
	}
}

// The bytes written by an append do not depend on the record's size.
func TestAppendsToLongRecords(t *testing.T) {
	for _, long := range []uint64{1 << 20, 16 << 20, 64 << 20, 256 << 20} {
		t.Run(fmt.Sprint(long>>20, " MiB"), func(t *testing.T) {
			const appends, n = 20_000, 100
			var extents []extent
			var size, written uint64
			longest := 0
			push := func(at, n uint64) {
				extents = append(extents, extent{at: at, n: n, segment: 1})
				longest = max(longest, len(extents))
			}
			for size < long { // build the record in large parts, like a copy or an upload
				push(size, 1<<20)
				size += 1 << 20
			}
			for range appends {
				at, length := size, uint64(n)
				if from := mergeFrom(extents, size, n); from < len(extents) {
					at = extents[from].at
					length = size - at + n
					extents = extents[:from]
				}
				push(at, length)
				written += length
				size += n
			}
			require.Less(t, written/appends, uint64(2000), "bytes for each append of %d", n)
			require.Less(t, longest, int(long>>20)+100)
		})
	}
}

// The test changes records, compacts segments, and deletes the index in random order. The store
// must never lose data, and must never bring back truncated or deleted data.
func TestCompactionAndLostIndex(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	rounds := 30
	for seed := range rounds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			const records = 8
			rng := rand.New(rand.NewPCG(uint64(seed), 3))
			fs := newMemFS()
			opt := Options{FS: fs, SegmentSize: 32 << 10}
			s := newStore(t, opt)
			var model [records][]byte
			check := func() {
				t.Helper()
				for i, want := range model {
					if want == nil {
						requireMissing(t, s, key(i))
					} else {
						requireRecord(t, s, key(i), want)
					}
				}
			}
			for range 300 {
				i := rng.IntN(records)
				part := pattern(int(rng.Uint32()), rng.IntN(4000))
				var c Change
				switch old := model[i]; rng.IntN(9) {
				case 0:
					c = Change{Delete: true}
					model[i] = nil
				case 1, 2:
					c = Change{Data: [][]byte{part}, Size: uint64(len(part))}
					model[i] = append([]byte{}, part...)
				case 3: // truncate, or extend with zeros
					size := rng.IntN(len(old) + 2000)
					c = Change{Size: uint64(size)}
					model[i] = append(append([]byte{}, old[:min(len(old), size)]...), make([]byte, max(size-len(old), 0))...)
				case 4: // write in the middle, or after a gap
					at := rng.IntN(len(old) + 1000)
					size := max(len(old), at+len(part))
					c = Change{Data: [][]byte{part}, Offset: uint64(at), Size: uint64(size)}
					next := make([]byte, size)
					copy(next, old)
					copy(next[at:], part)
					model[i] = next
				default:
					c = Change{Data: [][]byte{part}, Offset: uint64(len(old)), Size: uint64(len(old) + len(part))}
					model[i] = append(append([]byte{}, old...), part...)
				}
				require.NoError(t, update(s, key(i), func(*Snapshot) *Change { return &c }))
				if rng.IntN(8) == 0 {
					ids := s.segmentIDs()
					if len(ids) == 0 {
						continue
					}
					if g := s.segments[ids[rng.IntN(len(ids))]]; g != s.active {
						require.NoError(t, s.compactSegment(context.Background(), g, 0))
					}
				}
				if rng.IntN(40) == 0 {
					before := s.Stats()
					require.NoError(t, s.Close())
					require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir)))
					s = newStore(t, opt)
					check()
					require.Equal(t, before.LiveBytes, s.Stats().LiveBytes)
					require.Equal(t, before.Records, s.Stats().Records)
				}
			}
			check()
		})
	}
}
