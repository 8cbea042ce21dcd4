package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// TestFaults runs rounds with the following steps:
//
//   - It changes records while one of the faults in liveFaults is active.
//   - It stops the store, or simulates a power loss.
//   - It damages the files with one of the faults in restFaults.
//   - It restarts the store on a healthy disk.
//
// There must be no wrong bytes, hangs, panics, or unreported losses, and the store must work again.
func TestFaults(t *testing.T) {
	longtest.SkipConcurrent(t)
	rounds := 48
	if testing.Short() {
		rounds = 24
	}
	for seed := range seedtest.Range(t, 1, rounds) {
		// The lengths of liveFaults and restFaults are coprime, so every pair of faults is
		// eventually tested.
		live, rest := liveFaults[(seed-1)%uint64(len(liveFaults))], restFaults[(seed-1)%uint64(len(restFaults))]
		t.Run(fmt.Sprintf("%d %s, %s", seed, live.name, rest.name), func(t *testing.T) {
			(&faultRound{t: t, rng: rand.New(rand.NewPCG(seed, 5)), seed: seed, live: live, rest: rest}).run()
		})
	}
}

// restFault is damage to a file of a stopped store.
type restFault struct {
	name string
	do   func(t *testing.T, fs vfs.FS, path string, size int64, rng *rand.Rand)
}

var restFaults = []restFault{
	{"nothing", func(*testing.T, vfs.FS, string, int64, *rand.Rand) {}},
	{"removed", func(t *testing.T, fs vfs.FS, path string, _ int64, _ *rand.Rand) { require.NoError(t, fs.Remove(path)) }},
	{"emptied", func(t *testing.T, fs vfs.FS, path string, _ int64, _ *rand.Rand) { cut(t, fs, path, 0) }},
	{"cut", func(t *testing.T, fs vfs.FS, path string, size int64, rng *rand.Rand) {
		cut(t, fs, path, rng.Int64N(size+1))
	}},
	{"flipped", func(t *testing.T, fs vfs.FS, path string, size int64, rng *rand.Rand) {
		if size > 0 {
			flip(t, fs, path, rng.Int64N(size))
		}
	}},
	{"longer", func(t *testing.T, fs vfs.FS, path string, size int64, rng *rand.Rand) {
		overwrite(t, fs, path, size, 5000, rng)
	}},
	{"overwritten", func(t *testing.T, fs vfs.FS, path string, size int64, rng *rand.Rand) {
		overwrite(t, fs, path, rng.Int64N(size+1), 1+rng.IntN(5000), rng)
	}},
}

func overwrite(t *testing.T, fs vfs.FS, path string, at int64, n int, rng *rand.Rand) {
	f, err := fs.OpenReadWrite(path, diskCategory)
	require.NoError(t, err)
	_, err = f.WriteAt(pattern(int(rng.Uint32()), n), at)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}

const (
	faultWriters = 3
	faultKeys    = 4 // keys per writer
)

type faultRound struct {
	t    *testing.T
	rng  *rand.Rand
	seed uint64
	live fault
	rest restFault

	fs        *faultFS
	opt       Options
	histories [faultWriters * faultKeys]*history
}

func (r *faultRound) run() {
	t := r.t
	base := vfs.NewCrashableMem()
	r.fs = newFaultFS(base, r.seed)
	r.opt = Options{
		FS: r.fs, SegmentSize: 64 << 10, MinFree: 256 << 10, MaxUnsynced: 256 << 10, Logger: quiet,
		Sync: []SyncMode{SyncAlways, SyncAlways, SyncInterval, SyncNone}[r.rng.IntN(4)], SyncInterval: time.Millisecond,
		closeFlushTimeout: blockedFlush,
	}
	for i := range r.histories {
		r.histories[i] = &history{acked: -1}
	}
	s, err := Open("store", r.opt)
	require.NoError(t, err)
	s.diskReserve.refill(t.Context())
	r.work(s, 12, false)
	if r.rng.IntN(2) == 0 {
		require.NoError(t, s.index.flush(t.Context()))
	}
	if r.rng.IntN(3) == 0 {
		require.NoError(t, s.Compact(t.Context()))
	}
	if r.live.full {
		r.fs.free(r.rng.Int64N(300 << 10))
	}
	r.fs.set(r.live, r.rng.IntN(80))
	r.work(s, 12, true)
	within(t, 10*time.Second, "compaction", func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		_ = s.Compact(ctx)
	})
	r.reads(s, true)
	requireNoSpin(t)

	if r.rng.IntN(4) == 0 { // restart the store while the disk is failing
		within(t, 10*time.Second, "a stop", func() { _ = s.Close() })
		within(t, 10*time.Second, "a start", func() {
			if again, err := Open("store", r.opt); err == nil {
				r.reads(again, true)
				s = again
			} else {
				require.NotErrorIs(t, err, ErrLoss)
			}
		})
	}
	var disk *vfs.MemFS
	durable := r.opt.Sync == SyncAlways
	if r.rng.IntN(2) == 0 { // simulate a power loss
		disk = base.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.rng.IntN(101), RNG: r.rng})
		within(t, 10*time.Second, "a stop", func() { _ = s.Close() })
	} else {
		within(t, 10*time.Second, "a stop", func() { _ = s.Close() })
		disk = base.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: r.rng})
	}
	requireNoSpin(t)
	if !durable {
		for _, h := range r.histories {
			h.acked = -1 // any earlier version is acceptable
		}
	}
	r.again(disk)
}

// work runs several clients that change records. While the disk is failing, any change may be
// refused, but acknowledged changes must persist.
func (r *faultRound) work(s *DB, changes int, failing bool) {
	var wg sync.WaitGroup
	for w := range faultWriters {
		rng := rand.New(rand.NewPCG(r.rng.Uint64(), 1))
		wg.Go(func() {
			for range changes {
				r.change(s, w*faultKeys+rng.IntN(faultKeys), rng, failing)
			}
		})
	}
	within(r.t, 20*time.Second, "a change", wg.Wait)
}

func (r *faultRound) change(s *DB, n int, rng *rand.Rand, failing bool) {
	h := r.histories[n]
	kind := rng.IntN(10)
	part := pattern(int(rng.Uint32()), rng.IntN(9000))
	version := -1
	ctx, cancel := context.WithTimeout(r.t.Context(), 8*time.Second)
	defer cancel()
	c, err := s.Update(ctx, key(n), func(old *Snapshot) (*Change, error) {
		var next []byte
		change := &Change{Data: [][]byte{part}, Size: uint64(len(part)), UseReserve: len(part)%3 == 0}
		switch {
		case kind < 2:
			change = &Change{Delete: true}
		case kind < 6 && old != nil:
			b := make([]byte, old.Info().Size)
			if err := old.ReadAt(b, 0); err != nil {
				return nil, err
			}
			change.Offset, change.Size = uint64(len(b)), uint64(len(b)+len(part))
			next = slices.Concat(b, part)
		default:
			next = slices.Clone(part)
			if next == nil {
				next = []byte{}
			}
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		h.versions = append(h.versions, next)
		version = len(h.versions) - 1
		return change, nil
	})
	if err == nil {
		err = c.Wait(ctx)
	}
	if err != nil {
		if !failing {
			r.t.Errorf("a change on a disk that is well: %v", err)
		}
		if errors.Is(err, context.DeadlineExceeded) {
			r.t.Errorf("a change takes too long: %v", err)
		}
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.opt.Sync == SyncAlways {
		h.acked = max(h.acked, version)
	}
}

// reads checks all records by reading them. Errors are allowed if the disk is failing or data may
// have been lost.
func (r *faultRound) reads(s *DB, failing bool) (bad []error) {
	for n, h := range r.histories {
		ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
		var got []byte
		var err error
		within(r.t, 10*time.Second, "a read", func() {
			var snap *Snapshot
			if snap, err = s.Get(ctx, key(n)); err == nil {
				defer snap.Close()
				got = make([]byte, snap.Info().Size)
				err = snap.ReadAt(got, 0)
			}
		})
		cancel()
		if err != nil && !errors.Is(err, ErrNotFound) {
			bad = append(bad, err)
			if failing {
				require.NotErrorIs(r.t, err, ErrCorrupt, "key %d", n)
			}
			continue
		}
		if err := h.check(got, err == nil); err != nil {
			bad = append(bad, fmt.Errorf("key %d: %w", n, err))
			if failing {
				require.NoError(r.t, err, "key %d while the disk fails", n)
			}
		}
		if err == nil && len(h.versions) > 0 {
			any := history{versions: h.versions, acked: -1}
			require.NoError(r.t, any.check(got, true), "wrong bytes of key %d", n)
		}
	}
	return bad
}

// again corrupts a file, restarts the store on a healthy disk, and checks all records.
func (r *faultRound) again(disk *vfs.MemFS) {
	t := r.t
	var files []string
	for _, dir := range []string{"store", "store/" + indexDir} {
		names, err := disk.List(dir)
		if err != nil {
			continue
		}
		for _, n := range names {
			if info, err := disk.Stat(filepath.Join(dir, n)); err == nil && !info.IsDir() {
				files = append(files, filepath.Join(dir, n))
			}
		}
	}
	slices.Sort(files)
	path := files[r.rng.IntN(len(files))]
	info, err := disk.Stat(path)
	require.NoError(t, err)
	r.rest.do(t, disk, path, info.Size(), r.rng)
	damaged := inSegments(path) && r.rest.name != "nothing"
	where := fmt.Sprintf("%s %s (%d bytes of %v)", path, r.rest.name, info.Size(), files)

	acked := false
	for _, h := range r.histories {
		acked = acked || h.acked >= 0 && h.versions[len(h.versions)-1] != nil
	}
	opt := r.opt
	opt.FS, opt.closeFlushTimeout = newFaultFS(disk, r.seed), 0
	open := func() (s *DB) {
		within(t, 20*time.Second, "a start", func() { s, err = Open("store", opt) })
		return s
	}
	s := open()
	lost := errors.Is(err, ErrLoss)
	if lost {
		require.True(t, damaged, "%v: %s", err, where)
		require.ErrorContains(t, err, filepath.Base(path))
		opt.AcceptLoss = true
		s = open()
	}
	require.NoError(t, err, where)
	opt.AcceptLoss = false
	if damaged && !lost && acked && r.rest.name == "removed" {
		require.Positive(t, s.Stats().Records+int64(len(r.reads(s, false))), "a silent empty start: %s", where)
	}
	bad := r.reads(s, false)
	if len(bad) > 0 && !damaged { // the index is damaged, and the next start rebuilds it
		for _, err := range bad {
			require.ErrorIs(t, err, errIndex, where)
		}
		within(t, 10*time.Second, "a stop", func() { _ = s.Close() })
		s = open()
		require.NoError(t, err, where)
		bad = r.reads(s, false)
	}
	if !damaged {
		require.Empty(t, bad, where)
	}
	if r.rest.name == "nothing" {
		require.Zero(t, s.LastLoss(), where)
	}

	// The recovered store accepts writes.
	for n := range r.histories {
		require.NoError(t, set(s, key(n), pattern(n, 3000)), where)
	}
	within(t, 10*time.Second, "compaction", func() { require.NoError(t, s.Compact(t.Context()), where) })
	for range 2 {
		for n := range r.histories {
			requireRecord(t, s, key(n), pattern(n, 3000))
		}
		within(t, 10*time.Second, "a stop", func() { require.NoError(t, s.Close(), where) })
		s = open()
		require.NoError(t, err, where)
	}
	require.NoError(t, remove(s, key(0)))
	within(t, 10*time.Second, "a stop", func() { require.NoError(t, s.Close(), where) })
	requireNoSpin(t)
}

var goroutineHead = regexp.MustCompile(`(?m)^goroutine (\d+) .*\[(running|runnable)`)

// requireNoSpin fails if a goroutine of the engine or of pebble keeps running while the store is
// idle. It looks at the whole process, so it is not for parallel tests.
func requireNoSpin(t testing.TB) {
	t.Helper()
	var always map[string]string
	for range 20 {
		busy := make(map[string]string)
		own := true // the first stack is that of this goroutine
		for _, stack := range strings.Split(allStacks(), "\n\n") {
			head := goroutineHead.FindStringSubmatch(stack)
			if !own && head != nil && (strings.Contains(stack, "internal/engine.") || strings.Contains(stack, "pebble")) {
				if _, before := always[head[1]]; before || always == nil {
					busy[head[1]] = stack
				}
			}
			own = false
		}
		if always = busy; len(always) == 0 {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	for _, stack := range always {
		require.Fail(t, "a goroutine spins", stack)
	}
}

func allStacks() string {
	for size := 128 << 10; ; size *= 2 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size {
			return string(buf[:n])
		}
	}
}
