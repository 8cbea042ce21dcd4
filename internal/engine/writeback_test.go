package engine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// pageCache models how Linux handles a failed writeback: the failed sync marks the dirty pages as
// clean. These pages stay readable until they are evicted, and no later sync writes them.
type pageCache struct {
	mu    sync.Mutex
	files map[string]*cachedFile
}

// cachedFile tracks the pages of a file whose cached content differs from the disk. Its maps hold
// the on-disk content, keyed by page number.
type cachedFile struct {
	dirty, lost map[int64][]byte
}

const pageSize = 4096

func newPageCache() *pageCache { return &pageCache{files: make(map[string]*cachedFile)} }

// write is called before n bytes of a file are written.
func (c *pageCache) write(path string, file vfs.File, off int64, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.files[path]
	if f == nil {
		f = &cachedFile{make(map[int64][]byte), make(map[int64][]byte)}
		c.files[path] = f
	}
	for page := off / pageSize; page*pageSize < off+int64(n); page++ {
		if f.dirty[page] != nil {
			continue
		}
		old := f.lost[page]
		if old == nil {
			old = make([]byte, pageSize)
			_, _ = file.ReadAt(old, page*pageSize) // bytes beyond the end of the file stay zero
		}
		delete(f.lost, page)
		f.dirty[page] = old
	}
}

// sync is called when a sync of a file succeeds or fails.
func (c *pageCache) sync(path string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.files[path]
	if f == nil {
		return
	}
	for page, old := range f.dirty {
		if !ok {
			f.lost[page] = old
		}
	}
	clear(f.dirty)
}

func (c *pageCache) remove(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.files, path)
}

func (c *pageCache) rename(from, to string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.files, to)
	for p, f := range c.files {
		if rest, ok := strings.CutPrefix(p, from); ok && (rest == "" || rest[0] == '/') {
			delete(c.files, p)
			c.files[to+rest] = f
		}
	}
}

// evict drops all pages that are clean. It returns how many of the dropped pages had contents that
// the disk does not have.
func (c *pageCache) evict(t testing.TB, fs vfs.FS) (lost int) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for path, f := range c.files {
		file, err := fs.OpenReadWrite(path, diskCategory)
		if isNotExist(err) {
			continue
		}
		require.NoError(t, err)
		info, err := file.Stat()
		require.NoError(t, err)
		for page, old := range f.lost {
			at := page * pageSize
			if at < info.Size() {
				_, err = file.WriteAt(old[:min(pageSize, info.Size()-at)], at)
				require.NoError(t, err)
				lost++
			}
		}
		clear(f.lost)
		require.NoError(t, file.Close())
	}
	return lost
}

// After a failed sync and a restart, all data that the store serves is really on the disk, so the
// data is still readable after the page cache is evicted.
func TestRestartAfterFailedSync(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	const keys = 6
	for seed := range uint64(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			fs := newFaultFS(vfs.NewMem(), seed)
			fs.cache = newPageCache()
			opt := Options{FS: fs, SegmentSize: 32 << 10, MinFree: 1, Logger: quiet}
			var histories [keys]history
			for i := range histories {
				histories[i].acked = -1
			}
			change := func(s *DB) {
				n := rng.IntN(keys)
				h := &histories[n]
				var next []byte
				var err error
				if rng.IntN(5) == 0 {
					err = remove(s, key(n))
				} else {
					next = pattern(int(rng.Uint32()), rng.IntN(9000))
					err = set(s, key(n), next)
				}
				h.versions = append(h.versions, next)
				if err == nil {
					h.acked = len(h.versions) - 1
				}
			}
			read := func(s *DB) (all [keys][]byte) {
				for n := range all {
					got, err := get(s, key(n))
					if err != nil {
						require.ErrorIs(t, err, ErrNotFound)
					}
					require.NoError(t, histories[n].check(got, err == nil), "key %d", n)
					all[n] = got
				}
				return all
			}
			for round := range 3 {
				s, err := Open("store", opt)
				require.NoError(t, err)
				seen := read(s)
				fs.cache.evict(t, fs.FS)
				require.Equal(t, seen, read(s), "the data that was served in round %d", round)
				for range 3 + rng.IntN(8) {
					change(s)
				}
				files := []func(string) bool{inSegments, inSegments, inIndex, nil}[rng.IntN(4)]
				fs.set(fault{match: files, ops: "sync", err: syscall.EIO}, rng.IntN(3))
				for range 1 + rng.IntN(6) {
					change(s)
				}
				_ = s.Close()
				if rng.IntN(3) == 0 { // sometimes the disk keeps failing after the restart
					if s, err := Open("store", opt); err == nil {
						shown := make(map[int][]byte)
						for n := range histories {
							if got, err := get(s, key(n)); !errors.Is(err, ErrReadOnly) {
								require.NoError(t, histories[n].check(got, err == nil), "key %d", n)
								shown[n] = got
							}
						}
						fs.cache.evict(t, fs.FS)
						for n, want := range shown {
							got, err := get(s, key(n))
							require.NoError(t, histories[n].check(got, err == nil), "key %d", n)
							require.Equal(t, want, got, "key %d", n)
						}
						_ = s.Close()
					}
				}
				fs.set(fault{}, 0)
				if rng.IntN(3) == 0 {
					require.NoError(t, fs.FS.RemoveAll("store/"+indexDir))
				}
			}
			s, err := Open("store", opt)
			require.NoError(t, err)
			seen := read(s)
			fs.cache.evict(t, fs.FS)
			require.NoError(t, s.Close())
			s = newStore(t, opt)
			require.True(t, slices.EqualFunc(seen[:], func() []([]byte) { all := read(s); return all[:] }(), slices.Equal))
		})
	}
}
