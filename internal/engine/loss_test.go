package engine

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// lossOptions returns options that spread a test's records over several segments.
func lossOptions(fs vfs.FS) Options {
	return Options{FS: fs, SegmentSize: 64 << 10, MinFree: 1, Logger: quiet}
}

const lossRecords = 40

func lossContent(i int) []byte { return pattern(i, 5000) }

// threeSegments returns the files of a store that has three segments. With killed, the files are
// copied while the store is running, which simulates a killed process. Otherwise the store is
// closed cleanly.
func threeSegments(t *testing.T, killed bool) vfs.FS {
	t.Helper()
	fs := newMemFS()
	s := newStore(t, lossOptions(fs))
	for i := range lossRecords {
		require.NoError(t, set(s, key(i), lossContent(i)))
	}
	if killed {
		return copyFiles(t, fs, "store")
	}
	require.NoError(t, s.Close())
	require.Greater(t, len(segmentFiles(t, fs)), 3)
	return fs
}

// within fails the test if f does not return within d.
func within(t testing.TB, d time.Duration, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	select {
	case <-done:
	case <-time.After(d):
		panic(what + " hangs") // use a panic, because it prints the stacks of all goroutines
	}
}

func cut(t testing.TB, fs vfs.FS, path string, size int64) {
	t.Helper()
	old, err := fs.Open(path)
	require.NoError(t, err)
	b := make([]byte, size)
	n, err := old.ReadAt(b, 0)
	if size > 0 {
		require.NoError(t, err)
	}
	require.NoError(t, old.Close())
	f, err := fs.Create(path, diskCategory)
	require.NoError(t, err)
	_, err = f.Write(b[:n])
	require.NoError(t, err)
	require.NoError(t, f.Sync())
	require.NoError(t, f.Close())
}

// survey reads every record, and fails the test if any record has wrong bytes.
func survey(t testing.TB, s *DB) (right, damaged, missing int) {
	t.Helper()
	for i := range lossRecords {
		var got []byte
		var err error
		within(t, 10*time.Second, "a read", func() { got, err = get(s, key(i)) })
		switch {
		case errors.Is(err, ErrCorrupt):
			damaged++
		case errors.Is(err, ErrNotFound):
			missing++
		default:
			require.NoError(t, err)
			require.Equal(t, lossContent(i), got)
			right++
		}
	}
	return right, damaged, missing
}

// If a segment in the middle of the log is missing or truncated, the store logs the loss at startup
// and reports the segment's records as corrupted. All other records remain usable.
func TestSegmentIsMissing(t *testing.T) {
	racetest.SkipSequential(t)
	for name, damage := range map[string]func(fs vfs.FS, path string){
		"removed": func(fs vfs.FS, path string) { require.NoError(t, fs.Remove(path)) },
		"emptied": func(fs vfs.FS, path string) { cut(t, fs, path, 0) },
		"cut":     func(fs vfs.FS, path string) { cut(t, fs, path, 1000) },
	} {
		t.Run(name, func(t *testing.T) {
			fs := threeSegments(t, false)
			victim := segmentFiles(t, fs)[1]
			damage(fs, filepath.Join("store", victim))
			var log bytes.Buffer
			opt := lossOptions(fs)
			opt.Logger = slog.New(slog.NewTextHandler(&log, nil))
			s := newStore(t, opt)
			require.Contains(t, log.String(), victim)
			require.NotZero(t, s.LastLoss())
			require.False(t, s.exists(holesFile), "the index knows the lost records")
			right, damaged, missing := survey(t, s)
			require.Positive(t, damaged)
			require.Zero(t, missing)
			require.Equal(t, lossRecords, right+damaged)

			within(t, 10*time.Second, "compaction", func() { require.NoError(t, s.Compact(context.Background())) })
			seen := 0
			within(t, 10*time.Second, "an iteration", func() {
				require.NoError(t, s.Iterate(context.Background(), Key{}, lastKey(), func(Key, *Snapshot) error { seen++; return nil }))
			})
			require.Equal(t, lossRecords, seen)

			within(t, 10*time.Second, "closing", func() { require.NoError(t, s.Close()) })
			s = newStore(t, lossOptions(fs))
			again, _, _ := survey(t, s)
			require.Equal(t, right, again)
			for i := range lossRecords { // damaged records can be overwritten and removed
				if i%2 == 0 {
					within(t, 10*time.Second, "a deletion", func() { require.NoError(t, remove(s, key(i))) })
				}
				within(t, 10*time.Second, "a change", func() { require.NoError(t, set(s, key(i), lossContent(i))) })
			}
			right, _, _ = survey(t, s)
			require.Equal(t, lossRecords, right)
		})
	}
}

// The first segment has so much dead data that the backup's shorter file exceeds its live bytes.
func TestBackupUnpackedOverTheStoreIsALoss(t *testing.T) {
	for _, rebuildsIndex := range []bool{false, true} {
		fs := newMemFS()
		s := newStore(t, lossOptions(fs))
		for _, i := range []int{0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8} {
			require.NoError(t, set(s, key(i), lossContent(i)))
		}
		require.NoError(t, s.Close())
		backup, files := copyFiles(t, fs, "store"), append(segmentFiles(t, fs), listFile)
		s = newStore(t, lossOptions(fs))
		require.Zero(t, s.LastLoss())
		for i := 9; i < lossRecords; i++ {
			require.NoError(t, set(s, key(i), lossContent(i)))
		}
		require.NoError(t, s.Close())

		for _, name := range files {
			path := filepath.Join("store", name)
			require.NoError(t, vfs.CopyAcrossFS(backup, path, fs, path))
		}
		if rebuildsIndex {
			require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir)))
		}
		for range 2 {
			s = newStore(t, lossOptions(fs))
			require.NotZero(t, s.LastLoss())
			require.NoError(t, s.Close())
		}
	}
}

// If the end of the log is missing, it is unknown what was lost, so the store starts only with
// AcceptLoss.
func TestEndOfTheLogIsMissing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	all := func(fs vfs.FS, names []string) {
		for _, n := range names {
			require.NoError(t, fs.Remove(filepath.Join("store", n)))
		}
	}
	index := func(fs vfs.FS) { require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir))) }
	last := func(names []string) string { return filepath.Join("store", names[len(names)-1]) }
	for name, damage := range map[string]func(fs vfs.FS, names []string){
		"last removed":                    func(fs vfs.FS, names []string) { require.NoError(t, fs.Remove(last(names))) },
		"last emptied":                    func(fs vfs.FS, names []string) { cut(t, fs, last(names), 0) },
		"last cut":                        func(fs vfs.FS, names []string) { cut(t, fs, last(names), 5500) },
		"all removed":                     all,
		"all removed and the list":        func(fs vfs.FS, names []string) { all(fs, names); require.NoError(t, fs.Remove("store/segments")) },
		"all and the index removed":       func(fs vfs.FS, names []string) { all(fs, names); index(fs) },
		"the first and the index removed": func(fs vfs.FS, names []string) { all(fs, names[:1]); index(fs) },
		"the first cut, no index":         func(fs vfs.FS, names []string) { cut(t, fs, "store/"+names[0], 6000); index(fs) },
	} {
		for _, killed := range []bool{false, true} {
			if killed && (strings.Contains(name, "emptied") || strings.Contains(name, "last cut") || strings.Contains(name, "list")) {
				continue // skip this case, because the store cannot distinguish it from a crash
			}
			t.Run(name, func(t *testing.T) {
				fs := threeSegments(t, killed)
				whole := copyFiles(t, fs, "store")
				names := segmentFiles(t, fs)
				damage(fs, names)
				for range 2 {
					_, err := Open("store", lossOptions(fs))
					require.ErrorIs(t, err, ErrLoss)
					require.ErrorContains(t, err, "--accept-loss")
					if !strings.Contains(name, "list") {
						require.ErrorContains(t, err, ".seg")
					}
				}
				// If the files are restored, nothing is lost.
				back := copyFiles(t, fs, "store")
				for _, n := range names {
					_ = back.Remove(filepath.Join("store", n))
					ok, err := vfs.Clone(whole, back, filepath.Join("store", n), filepath.Join("store", n))
					require.NoError(t, err)
					require.True(t, ok)
				}
				s := newStore(t, lossOptions(back))
				right, _, _ := survey(t, s)
				require.Equal(t, lossRecords, right)

				opt := lossOptions(fs)
				opt.AcceptLoss = true
				s = newStore(t, opt)
				right, damaged, _ := survey(t, s)
				require.Less(t, right, lossRecords)
				require.True(t, s.exists(holesFile))
				require.NoError(t, set(s, key(1000), []byte("later")))
				within(t, 10*time.Second, "closing", func() { require.NoError(t, s.Close()) })
				s = newStore(t, lossOptions(fs)) // AcceptLoss is needed only once
				again, damagedAgain, _ := survey(t, s)
				require.Equal(t, []int{right, damaged}, []int{again, damagedAgain})
				requireRecord(t, s, key(1000), []byte("later"))
			})
		}
	}
}

// After any damage to the index files, the store starts and has all records.
func TestIndexIsDamaged(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	damage := map[string]func(t *testing.T, fs vfs.FS, path string, size int64){
		"removed":  func(t *testing.T, fs vfs.FS, path string, _ int64) { require.NoError(t, fs.Remove(path)) },
		"emptied":  func(t *testing.T, fs vfs.FS, path string, _ int64) { cut(t, fs, path, 0) },
		"halved":   func(t *testing.T, fs vfs.FS, path string, size int64) { cut(t, fs, path, size/2) },
		"shorter":  func(t *testing.T, fs vfs.FS, path string, size int64) { cut(t, fs, path, max(size-1, 0)) },
		"flipped":  func(t *testing.T, fs vfs.FS, path string, size int64) { flip(t, fs, path, size/2) },
		"at start": func(t *testing.T, fs vfs.FS, path string, _ int64) { flip(t, fs, path, 0) },
		"at end":   func(t *testing.T, fs vfs.FS, path string, size int64) { flip(t, fs, path, max(size-1, 0)) },
		"longer": func(t *testing.T, fs vfs.FS, path string, size int64) {
			f, err := fs.OpenReadWrite(path, diskCategory)
			require.NoError(t, err)
			_, err = f.WriteAt(pattern(1, 777), size)
			require.NoError(t, err)
			require.NoError(t, f.Close())
		},
	}
	for _, killed := range []bool{false, true} {
		sound := threeSegments(t, killed)
		files, err := sound.List(filepath.Join("store", indexDir))
		require.NoError(t, err)
		for _, file := range files {
			for name, damage := range damage {
				t.Run(file+" "+name, func(t *testing.T) {
					fs := copyFiles(t, sound, "store")
					path := filepath.Join("store", indexDir, file)
					info, err := fs.Stat(path)
					require.NoError(t, err)
					damage(t, fs, path, info.Size())
					for range 2 { // try twice, because damage to the index may be detected only by a read
						s := newStore(t, lossOptions(fs))
						for i := range lossRecords {
							if got, err := get(s, key(i)); err == nil {
								require.Equal(t, lossContent(i), got)
							} else {
								require.NotErrorIs(t, err, ErrNotFound)
								require.NotErrorIs(t, err, ErrCorrupt)
							}
						}
						within(t, 10*time.Second, "closing", func() { _ = s.Close() })
					}
					s := newStore(t, lossOptions(fs))
					right, _, _ := survey(t, s)
					require.Equal(t, lossRecords, right)
					require.NoError(t, set(s, key(1), []byte("new")))
				})
			}
		}
	}
}

// The old index is kept until the new index is complete. A crash at any moment of the replacement
// leaves one of the two indexes usable.
func TestIndexReplacementSurvivesCrash(t *testing.T) {
	for name, change := range map[string]func(fs vfs.FS, at func(string) string){
		"begun": func(fs vfs.FS, at func(string) string) {
			require.NoError(t, fs.MkdirAll(at(indexNewDir), 0o700))
		},
		"old one moved": func(fs vfs.FS, at func(string) string) {
			_, err := vfs.Clone(fs, fs, at(indexDir), at(indexNewDir))
			require.NoError(t, err)
			require.NoError(t, fs.Rename(at(indexDir), at(indexOldDir)))
		},
		"new one moved": func(fs vfs.FS, at func(string) string) {
			_, err := vfs.Clone(fs, fs, at(indexDir), at(indexOldDir))
			require.NoError(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := threeSegments(t, false)
			change(fs, func(n string) string { return filepath.Join("store", n) })
			s := newStore(t, lossOptions(fs))
			right, _, _ := survey(t, s)
			require.Equal(t, lossRecords, right)
			names, err := fs.List("store")
			require.NoError(t, err)
			require.NotContains(t, names, indexNewDir)
			require.NotContains(t, names, indexOldDir)
		})
	}
}

// Files from an interrupted first start are not mistaken for data loss.
func TestStoreThatWasNeverUsed(t *testing.T) {
	fs := newMemFS()
	for range 2 {
		s := newStore(t, lossOptions(fs))
		require.NoError(t, s.Close())
	}
	require.NoError(t, fs.RemoveAll(filepath.Join("store", indexDir)))
	s := newStore(t, lossOptions(fs))
	require.NoError(t, s.Close())
}

// Only one process can open a store.
func TestStoreIsLocked(t *testing.T) {
	fs := newMemFS()
	s := newStore(t, lossOptions(fs))
	_, err := Open("store", lossOptions(fs))
	require.ErrorContains(t, err, "lock")
	require.NoError(t, s.Close())
	newStore(t, lossOptions(fs))
}

// The empty file of a segment whose creation failed may reappear after a power loss. The store must
// still open and keep its data.
func TestEmptySegmentReturns(t *testing.T) {
	fs := newMemFS()
	s, err := Open("store", Options{FS: fs, MinFree: 1, Logger: quiet})
	require.NoError(t, err)
	require.NoError(t, set(s, key(1), []byte("data")))
	require.NoError(t, s.Close())
	// With the first salt, the name of the empty file sorts before the name of the real segment.
	// With the second salt, it sorts after that name.
	for _, salt := range []uint32{1, 1<<32 - 1} {
		empty := fs.PathJoin("store", segmentName(1, salt))
		f, err := fs.Create(empty, diskCategory)
		require.NoError(t, err)
		require.NoError(t, f.Close())
		s, err = Open("store", Options{FS: fs, MinFree: 1, Logger: quiet})
		require.NoError(t, err)
		requireRecord(t, s, key(1), []byte("data"))
		require.NoError(t, s.Close())
		_, err = fs.Stat(empty)
		require.ErrorIs(t, err, os.ErrNotExist)

		f, err = fs.Create(empty, diskCategory)
		require.NoError(t, err)
		_, err = f.Write([]byte("data of another store"))
		require.NoError(t, err)
		require.NoError(t, f.Close())
		_, err = Open("store", Options{FS: fs, MinFree: 1, Logger: quiet})
		require.ErrorContains(t, err, "have the same segment number")
		require.NoError(t, fs.Remove(empty))
	}
}
