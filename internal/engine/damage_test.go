package engine

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// A flipped byte anywhere in a segment causes an error for its own record only, and never wrong
// data.
func TestFlippedBytes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	const records = 12
	var content [records][]byte
	for i := range content {
		content[i] = pattern(i, 1+i*i*2500)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	fs := newMemFS()
	s := newStore(t, Options{FS: fs})
	for i := range records {
		require.NoError(t, set(s, key(i), content[i]))
	}
	size := int64(s.active.end)
	name := filepath.Join("store", segmentFiles(t, fs)[0])
	check := func(s *DB) (damaged int) {
		for i := range records {
			got, err := get(s, key(i))
			switch {
			case errors.Is(err, ErrCorrupt), errors.Is(err, ErrNotFound):
				damaged++
			default:
				require.NoError(t, err)
				require.Equal(t, content[i], got)
			}
		}
		return damaged
	}
	for range 60 {
		at := rng.Int64N(size)
		flip(t, fs, name, at)
		require.LessOrEqual(t, check(s), 1, "byte %d", at)

		// If the index is rebuilt from the damaged segments, the damage still affects only one
		// record. The exception is a damaged last frame, which recovery treats as the result of a
		// crash.
		damaged := copyFiles(t, fs, "store")
		require.NoError(t, damaged.RemoveAll(filepath.Join("store", "index")))
		r, err := Open("store", Options{FS: damaged, MinFree: 1, Logger: quiet})
		require.NoError(t, err)
		require.LessOrEqual(t, check(r), 1, "byte %d, rebuilt", at)
		require.NoError(t, r.Close())
		flip(t, fs, name, at)
	}
	require.Zero(t, check(s))
}

// Corruption in the middle of the durable log is not mistaken for a crash, so later frames are
// kept.
func TestDamageIsNotACrash(t *testing.T) {
	fs := newMemFS()
	s := newStore(t, Options{FS: fs})
	setPatterns(t, s, 10, 1000)
	require.NoError(t, s.Close())
	name := filepath.Join("store", segmentFiles(t, fs)[0])
	flip(t, fs, name, 3*int64(frameSize(1000))+8) // corrupt the header of the fourth frame
	require.NoError(t, fs.RemoveAll(filepath.Join("store", "index")))
	s = newStore(t, Options{FS: fs})
	requireMissing(t, s, key(3))
	for _, i := range []int{0, 1, 2, 4, 5, 6, 7, 8, 9} {
		requireRecord(t, s, key(i), pattern(i, 1000))
	}
}

// Recovery cannot tell whether an incomplete last frame was caused by a crash or by corruption, so
// it always logs such a frame.
func TestEndOfTheLogIsIncomplete(t *testing.T) {
	for _, size := range []int{0, 10, 9000} {
		for _, short := range []int64{0, 1, 100} {
			fs := newMemFS()
			s := newStore(t, Options{FS: fs})
			setPatterns(t, s, 5, size)
			end := int64(s.active.end)
			killed := copyFiles(t, fs, "store")
			name := segmentFiles(t, fs)[0]
			cut(t, killed, filepath.Join("store", name), end-short)
			var log bytes.Buffer
			s = newStore(t, Options{FS: killed, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			if short == 0 {
				require.NotContains(t, log.String(), "level=ERROR")
				requireRecord(t, s, key(4), pattern(4, size))
				continue
			}
			require.Contains(t, log.String(), "level=ERROR", "%d bytes less of %d", short, size)
			require.Contains(t, log.String(), name)
			requireRecord(t, s, key(3), pattern(3, size))
		}
	}
}

// A lost or corrupted index is rebuilt.
func TestIndexIsRebuilt(t *testing.T) {
	racetest.SkipSequential(t)
	damage := map[string]func(fs vfs.FS){
		"removed": func(fs vfs.FS) { require.NoError(t, fs.RemoveAll(filepath.Join("store", "index"))) },
		"flipped": func(fs vfs.FS) {
			dir := filepath.Join("store", "index")
			names, err := fs.List(dir)
			require.NoError(t, err)
			for _, n := range names {
				if filepath.Ext(n) == ".sst" {
					info, err := fs.Stat(filepath.Join(dir, n))
					require.NoError(t, err)
					flip(t, fs, filepath.Join(dir, n), info.Size()-30)
				}
			}
		},
	}
	for name, damage := range damage {
		t.Run(name, func(t *testing.T) {
			fs := newMemFS()
			s := newStore(t, Options{FS: fs, SegmentSize: 1 << 20})
			setPatterns(t, s, 200, 20_000)
			for i := range 100 {
				require.NoError(t, remove(s, key(i)))
			}
			require.NoError(t, add(s, key(150), []byte("tail")))
			require.NoError(t, s.Compact(context.Background()))
			before := s.Stats()
			require.NoError(t, s.Close())
			damage(fs)
			s = newStore(t, Options{FS: fs, SegmentSize: 1 << 20})
			for i := range 200 { // read the records, because damage to the index may be detected only by a read
				if _, err := get(s, key(i)); err != nil && !errors.Is(err, ErrNotFound) {
					require.ErrorIs(t, err, ErrCorrupt)
				}
			}
			require.NoError(t, s.Close())
			s = newStore(t, Options{FS: fs, SegmentSize: 1 << 20})
			for i := range 100 {
				requireMissing(t, s, key(i))
			}
			for i := 100; i < 200; i++ {
				want := pattern(i, 20_000)
				if i == 150 {
					want = append(want, "tail"...)
				}
				requireRecord(t, s, key(i), want)
			}
			require.Equal(t, before.Records, s.Stats().Records)
			require.Equal(t, before.LiveBytes, s.Stats().LiveBytes)
		})
	}
}

// Recovery does not accept frames that a client has stored in a record.
func TestForgedFrames(t *testing.T) {
	fs := newMemFS()
	s := newStore(t, Options{FS: fs})
	forged := frame{seq: 1 << 40, durable: 1 << 40, key: key(7), kind: kindPut, dataLen: 6, info: Info{Size: 6}}
	sums := table{sums: make([]byte, headerSize)}
	sums.add([]byte("forged"))
	sums.end()
	bytes := sums.sums
	forged.seal(bytes, 0)
	bytes = append(bytes, "forged"...)
	require.NoError(t, set(s, key(7), []byte("genuine")))
	require.NoError(t, set(s, key(1), bytes))
	at := s.active.end
	require.NoError(t, set(s, key(2), pattern(2, 100)))
	require.NoError(t, set(s, key(3), pattern(3, 100)))
	require.NoError(t, s.Close())
	name := filepath.Join("store", segmentFiles(t, fs)[0])
	// Corrupt the header of the frame whose data contains the forged frame.
	flip(t, fs, name, int64(at)-int64(frameSize(uint64(len(bytes))))+8)
	require.NoError(t, fs.RemoveAll(filepath.Join("store", "index")))
	s = newStore(t, Options{FS: fs})
	requireRecord(t, s, key(7), []byte("genuine"))
	requireRecord(t, s, key(3), pattern(3, 100))
}

// With NoGaps, a store refuses to open if any durable change is missing.
func TestNoGaps(t *testing.T) {
	const records = 12
	for lost := range records - 1 { // skip the last record, whose loss looks like a crash
		fs := newMemFS()
		s := newStore(t, Options{FS: fs, SegmentSize: 4 << 10})
		var file string
		var at uint64
		for n := range records {
			require.NoError(t, set(s, key(n), pattern(n, 1000)))
			if n == lost {
				file, at = s.active.path, s.active.end-frameSize(1000)
			}
		}
		require.NoError(t, s.Close())
		flip(t, fs, file, int64(at)+20)
		require.NoError(t, fs.RemoveAll(filepath.Join("store", "index")))
		for range 2 {
			_, err := Open("store", Options{FS: fs, MinFree: 1, Logger: quiet, NoGaps: true})
			require.ErrorIs(t, err, ErrLoss, "frame %d", lost)
		}
		r := newStore(t, Options{FS: fs})
		requireMissing(t, r, key(lost))
		requireRecord(t, r, key(lost+1), pattern(lost+1, 1000))
	}
}
