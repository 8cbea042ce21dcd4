package engine

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// readFS records which bytes of the segments are read.
type readFS struct {
	vfs.FS
	mu   sync.Mutex
	sum  map[string]int // the number of bytes read from each file
	read func(name string)
}

type readFile struct {
	vfs.File
	fs   *readFS
	name string
}

func (f *readFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	if err != nil {
		return nil, err
	}
	return readFile{file, f, filepath.Base(name)}, nil
}

func (f readFile) ReadAt(p []byte, off int64) (int, error) {
	f.fs.mu.Lock()
	f.fs.sum[f.name] += len(p)
	f.fs.mu.Unlock()
	if f.fs.read != nil {
		f.fs.read(f.name)
	}
	return f.File.ReadAt(p, off)
}

func newReadFS(fs vfs.FS) *readFS { return &readFS{FS: fs, sum: make(map[string]int)} }

const rebuildRecords = 300

// withoutIndex creates a store with many segments, and removes its index.
func withoutIndex(t *testing.T, fs vfs.FS, compact bool) (names []string) {
	t.Helper()
	opt := lossOptions(fs)
	opt.MaxUnsynced = 32 << 10
	s := newStore(t, opt)
	setPatterns(t, s, rebuildRecords, 5000)
	for i := 0; i < rebuildRecords; i += 10 {
		require.NoError(t, remove(s, key(i)))
	}
	if compact {
		require.NoError(t, s.Compact(t.Context()))
	}
	require.NoError(t, s.Close())
	require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir)))
	return segmentFiles(t, fs)
}

func requireRebuilt(t *testing.T, s *DB) {
	t.Helper()
	require.Zero(t, s.LastLoss())
	for i := range rebuildRecords {
		if i%10 == 0 {
			requireMissing(t, s, key(i))
			continue
		}
		requireRecord(t, s, key(i), pattern(i, 5000))
	}
	require.EqualValues(t, rebuildRecords*9/10, s.Stats().Records)
}

// For frames that are known to be durable, a rebuild reads only the headers and skips the data.
func TestRebuildReadsHeaders(t *testing.T) {
	racetest.SkipSequential(t)
	mem := newMemFS()
	names := withoutIndex(t, mem, false)
	fs := newReadFS(mem)
	s := newStore(t, lossOptions(fs))
	for _, name := range names[:len(names)-2] {
		require.Less(t, fs.sum[name], 10_000, name)
	}
	requireRebuilt(t, s)
}

// An interrupted rebuild resumes at the next start.
func TestRebuildResumes(t *testing.T) {
	racetest.SkipSequential(t)
	mem := newMemFS()
	names := withoutIndex(t, mem, true)
	for _, stop := range []int{3, 9, len(names) - 1} {
		ctx, cancel := context.WithCancel(t.Context())
		fs := newReadFS(mem)
		reads := 0
		fs.read = func(name string) {
			if name == names[stop] {
				if reads++; reads > 2 && fs.sum[names[stop-1]] > 0 {
					cancel()
				}
			}
		}
		opt := lossOptions(fs)
		opt.Starting = ctx
		_, err := Open("store", opt)
		require.ErrorIs(t, err, context.Canceled)

		fs = newReadFS(mem)
		opt = lossOptions(fs)
		opt.Starting = ctx // the context is already canceled, so Open reads only the end of the log
		_, err = Open("store", opt)
		require.ErrorIs(t, err, context.Canceled)
		for _, name := range names[:stop-1] {
			require.Zero(t, fs.sum[name], name)
		}
	}
	fs := newReadFS(mem)
	s := newStore(t, lossOptions(fs))
	for _, name := range names[:len(names)-3] {
		require.Zero(t, fs.sum[name], name)
	}
	requireRebuilt(t, s)
	require.NoError(t, s.Close())
	left, err := mem.List("store")
	require.NoError(t, err)
	require.NotContains(t, left, indexNewDir)
	requireRebuilt(t, newStore(t, lossOptions(mem)))
}

// After a kill or power loss at any point of a rebuild, the next start completes the rebuild.
func TestRebuildIsKilled(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	base := vfs.NewCrashableMem()
	withoutIndex(t, base, true)
	rounds := 12
	for seed := range rounds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 8))
			disk := base.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
			for range 4 {
				fs := newReadFS(disk)
				at := rng.IntN(2 * rebuildRecords)
				var crashed *vfs.MemFS
				fs.read = func(string) {
					if at--; at == 0 {
						crashed = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
					}
				}
				opt := lossOptions(fs)
				opt.checkpointInterval = 1
				s, err := Open("store", opt)
				require.NoError(t, err)
				fs.read = nil
				requireRebuilt(t, s)
				require.NoError(t, s.Close())
				if crashed == nil {
					break
				}
				disk = crashed
			}
			requireRebuilt(t, newStore(t, lossOptions(disk)))
		})
	}
}

// A rebuild restarts from the beginning if the set of segments has changed.
func TestRebuildAfterSegmentsChange(t *testing.T) {
	mem := newMemFS()
	names := withoutIndex(t, mem, true)
	ctx, cancel := context.WithCancel(t.Context())
	fs := newReadFS(mem)
	fs.read = func(name string) {
		if name == names[8] {
			cancel()
		}
	}
	// A segment is missing when the rebuild begins. The rebuild is interrupted, and the segment
	// reappears before the next start.
	missingFile := filepath.Join("store", names[2])
	require.NoError(t, mem.Rename(missingFile, "moved"))
	opt := lossOptions(fs)
	opt.Starting, opt.AcceptLoss = ctx, true
	_, err := Open("store", opt)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, mem.Rename("moved", missingFile))
	var log bytes.Buffer
	opt = lossOptions(mem)
	opt.Logger = slog.New(slog.NewTextHandler(&log, nil))
	s := newStore(t, opt)
	require.Contains(t, log.String(), "restarting the rebuild")
	requireRebuilt(t, s)
}

// A slow startup reports its progress.
func TestProgress(t *testing.T) {
	mem := newMemFS()
	withoutIndex(t, mem, true)
	synctest.Test(t, func(t *testing.T) {
		fs := newReadFS(mem)
		fs.read = func(string) { time.Sleep(100 * time.Millisecond) }
		opt := lossOptions(fs)
		var told []int64
		opt.Progress = func(done, total int64) {
			require.LessOrEqual(t, done, total)
			told = append(told, done*100/total)
		}
		s := newStore(t, opt)
		require.Greater(t, len(told), 20)
		require.True(t, slices.IsSorted(told), "%v", told)
		require.Less(t, told[0], int64(5))
		require.Greater(t, told[len(told)-1], int64(80))
		fs.read = nil
		requireRebuilt(t, s)
	})
}
