package driverfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// inspect runs the checks of fsck: directories, then records, then content.
func inspect(t testing.TB, fs *FS, repair bool) (findings []check.Finding) {
	t.Helper()
	ctx := context.Background()
	c := NewChecker(fs, CheckOptions{
		Options: check.Options{Repair: repair, Grace: 24 * time.Hour},
		Abandoned: func(p string, attrs map[string][]byte) bool {
			return strings.Contains(p, "/_uploads/") && attrs["startedat"] == nil
		},
		Unique: func(p string) bool { return strings.Contains(p, "/_uploads/") },
	})
	findings, err := c.CheckListings(ctx, 3)
	require.NoError(t, err)
	var walk func(p string)
	walk = func(p string) {
		entries, f, err := c.CheckDir(ctx, p)
		require.NoError(t, err)
		findings = append(findings, f...)
		for _, e := range entries {
			if e.Kind == format.KindDir {
				walk(join(p, e.Name))
			}
		}
	}
	walk("/")
	require.NoError(t, c.LoadTrash(ctx))
	for _, chunks := range []bool{false, true} {
		for slice := range 3 {
			list, err := c.Slice(ctx, slice, 3)
			require.NoError(t, err)
			for _, s := range list {
				if chunks {
					f, err := c.CheckChunk(ctx, s)
					require.NoError(t, err)
					if f != nil {
						findings = append(findings, *f)
					}
					continue
				}
				f, err := c.CheckRecord(ctx, s)
				require.NoError(t, err)
				findings = append(findings, f...)
			}
		}
	}
	return findings
}

func problems(findings []check.Finding) map[string]int {
	m := make(map[string]int)
	for _, f := range findings {
		m[string(f.Problem)]++
	}
	return m
}

// unrepaired returns the findings that were not repaired.
func unrepaired(findings []check.Finding) []check.Finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f check.Finding) bool { return f.Repaired })
}

// A process crashes between any two writes of any operation. Existing files stay intact, fsck finds
// and repairs the leftovers, and unreferenced content is eventually removed.
func TestFsckRepairsCrashes(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	large, second, third, small := kvtest.Random(300_000, 1), kvtest.Random(300_000, 2), kvtest.Random(300_000, 3), []byte("small")
	operations := map[string]func(ctx context.Context, fs *FS) error{
		"put":              func(ctx context.Context, fs *FS) error { return fs.Put(ctx, "/new/dir/file", large) },
		"large over large": func(ctx context.Context, fs *FS) error { return fs.Put(ctx, "/dir/large", second) },
		"small over large": func(ctx context.Context, fs *FS) error { return fs.Put(ctx, "/dir/large", small) },
		"large over small": func(ctx context.Context, fs *FS) error { return fs.Put(ctx, "/dir/small", large) },
		"move":             func(ctx context.Context, fs *FS) error { return fs.Move(ctx, "/dir/large", "/else/where") },
		"move over large":  func(ctx context.Context, fs *FS) error { return fs.Move(ctx, "/dir/large", "/other/large") },
		"delete":           func(ctx context.Context, fs *FS) error { return fs.Delete(ctx, "/dir/large") },
		"delete directory": func(ctx context.Context, fs *FS) error { return fs.Delete(ctx, "/dir") },
		"renew":            func(ctx context.Context, fs *FS) error { return fs.Renew(ctx, "/dir/large") },
		"delete older files": func(ctx context.Context, fs *FS) error {
			_, err := fs.DeleteOlder(ctx, "/dir", fs.clock.Next())
			return err
		},
		"upload": func(ctx context.Context, fs *FS) error {
			const session = "/repo/_uploads/1"
			if err := fs.SetAttrs(ctx, session, map[string][]byte{"startedat": {1}}, true); err != nil {
				return err
			}
			w, err := fs.Resume(ctx, session)
			if err != nil {
				return err
			}
			if _, err = w.Write(large); err == nil {
				err = w.Commit(ctx)
			}
			if err := errors.Join(err, w.Close()); err != nil {
				return err
			}
			if err := fs.Move(ctx, session, "/blobs/1"); err != nil {
				return err
			}
			return nil
		},
	}
	dead := errors.New("dead")
	for _, name := range slices.Sorted(maps.Keys(operations)) {
		t.Run(name, func(t *testing.T) {
			for crash := 0; ; crash++ {
				s := kvtest.NewMem(1)
				now := time.Now()
				clock := func() time.Time { return now }
				fs := newTestFS(t, s, store.Options{Now: clock})
				ctx := context.Background()
				require.NoError(t, fs.store.InitTrash(ctx))
				before := map[string][]byte{"/dir/large": large, "/dir/small": small, "/other/large": third}
				for p, data := range before {
					require.NoError(t, fs.Put(ctx, p, data))
				}
				writes := 0
				s.SetFaults(func(_ uint32, op, _ string) (error, error) {
					if op == "write" || op == "remove" {
						if writes++; writes > crash {
							return dead, nil
						}
					}
					return nil, nil
				}, nil)
				err := operations[name](ctx, fs)
				fs.store.Close()
				s.SetFaults(nil, nil)
				if err == nil && writes <= crash {
					return // the operation finished without a crash
				}
				now = now.Add(48 * time.Hour)
				after := newTestFS(t, s, store.Options{Now: clock})
				found := inspect(t, after, false)
				repaired := inspect(t, after, true)
				if left := unrepaired(repaired); len(left) > 0 && err != nil {
					left = slices.DeleteFunc(left, func(f check.Finding) bool { return f.Problem == "abandoned upload" })
					require.Empty(t, left, "crash at write %d: not repaired", crash)
				}
				if fmt.Sprint(problems(found)) != fmt.Sprint(problems(repaired)) && len(found) == 0 {
					t.Fatalf("crash at write %d: found %v, repaired %v", crash, found, repaired)
				}
				if again := inspect(t, after, true); len(again) > 0 {
					again = inspect(t, after, false) // a repair may expose another problem
					require.Empty(t, again, "crash at write %d: after the repair of %v", crash, repaired)
				}
				// Unrelated files are unchanged, and affected files are in their complete old or
				// new state.
				for _, p := range []string{"/dir/large", "/dir/small", "/other/large", "/new/dir/file", "/else/where", "/blobs/1"} {
					b, err := after.Get(ctx, p)
					if errors.Is(err, ErrNotExist) || errors.Is(err, ErrUnfinished) {
						continue
					}
					require.NoError(t, err)
					whole := bytes.Equal(b, small) || bytes.Equal(b, large) || bytes.Equal(b, second) || bytes.Equal(b, third)
					if !whole || !listed(t, after, p) {
						t.Fatalf("crash at write %d: %s is not whole, or not listed", crash, p)
					}
				}
				if want := before["/other/large"]; name != "move over large" {
					mustGet(t, after, "/other/large", want)
				}
				now = now.Add(48 * time.Hour)
				_, err = after.store.EmptyTrash(ctx)
				require.NoError(t, err)
				now = now.Add(48 * time.Hour)
				_, err = after.store.EmptyTrash(ctx)
				require.NoError(t, err)
				needed := make(map[string]bool)
				for _, key := range s.Keys(1, "file:") {
					rec, err := after.groups.ReadRecord(ctx, strings.TrimPrefix(key, "file:"))
					require.NoError(t, err)
					for _, x := range rec.Content.Extents {
						for n := range x.Chunks() {
							needed[format.ChunkKey(x.ID, n)] = true
						}
					}
				}
				for _, key := range s.Keys(1, "chunk:") {
					if !needed[key] {
						t.Fatalf("crash at write %d: %s is garbage for ever", crash, key)
					}
				}
				require.Empty(t, inspect(t, after, false), "crash at write %d: in the end", crash)
				after.store.Close()
			}
		})
	}
}

// fsck reports every kind of corrupted or lost data.
func TestFsckFindsDamage(t *testing.T) {
	s := kvtest.NewMem(1)
	now := time.Now()
	fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
	ctx := context.Background()
	data := kvtest.Random(300_000, 1)
	require.NoError(t, fs.Put(ctx, "/a/session", data))
	require.NoError(t, fs.Move(ctx, "/a/session", "/a/b/blob"))
	require.NoError(t, fs.Put(ctx, "/a/b/small", []byte("small")))
	now = now.Add(48 * time.Hour)
	require.Empty(t, inspect(t, fs, false))
	steps := []struct {
		break_ func()
		want   string
	}{
		{func() { s.RemovePrefix(1, "dir:/a/b") }, "unlisted file"},
		{func() { s.RemovePrefix(1, "dir:") }, "unlisted file"},
		{func() { s.RemovePrefix(1, "dir:/a") }, "unlisted file"},
		{func() { s.Damage(1, "dir:/a/b") }, "damaged directory log"},
		{func() { s.RemovePrefix(1, "owner:") }, "content without owner"},
	}
	for _, step := range steps {
		step.break_()
		fresh := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		found := problems(inspect(t, fresh, false))
		if found[step.want] == 0 {
			t.Fatalf("%v found, %q expected", found, step.want)
		}
		inspect(t, fresh, true)
		inspect(t, fresh, true)
		require.Empty(t, inspect(t, fresh, false), "%s: left", step.want)
		for _, p := range []string{"/a/b/blob", "/a/b/small"} {
			if !listed(t, fresh, p) || !listed(t, fresh, "/a/b") || !listed(t, fresh, "/a") {
				t.Fatalf("%s: %s is not listed", step.want, p)
			}
		}
		mustGet(t, fresh, "/a/b/blob", data)
		fresh.store.Close()
	}
	s.Damage(1, "file:/a/b/small")
	if found := problems(inspect(t, fs, true)); found["unreadable record"] != 1 {
		t.Fatal(found)
	}
	require.NoError(t, fs.Put(ctx, "/a/b/small", []byte("small")))
	s.Damage(1, "chunk:")
	_, _ = fs.Get(ctx, "/a/b/blob")
	if found := problems(inspect(t, fs, true)); found["quarantined file"] != 1 {
		t.Fatal(found)
	}
}

// Registries keep working during fsck and scrub. No live data is touched, and the final check is
// clean.
func TestFsckWhileRegistriesRun(t *testing.T) {
	t.Parallel()
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		seed := rand.Uint64()
		t.Log("seed", seed)
		var mu sync.Mutex
		now := time.Now()
		clock := func() time.Time {
			mu.Lock()
			defer mu.Unlock()
			return now
		}
		ctx := context.Background()
		// Set the trash cursor, so that the test does not scan the trash lists of the past 40 days.
		require.NoError(t, emptiedUntil(s, now.Unix()/3600-24))
		s.SetFaults(nil, func() time.Duration { return time.Duration(rand.IntN(20)) * time.Microsecond })
		// This semaphore lets the clock jump only while no operation is running, because a real
		// operation never takes as long as the grace period.
		working := semaphore.NewWeighted(3)
		var wg sync.WaitGroup
		content := make([]map[string][]byte, 3)
		for w := range 3 {
			content[w] = make(map[string][]byte)
			wg.Go(func() {
				r := rand.New(rand.NewPCG(seed, uint64(w)))
				fs := newTestFS(t, s, store.Options{Now: clock})
				for step := range 20 {
					require.NoError(t, working.Acquire(ctx, 1))
					p := fmt.Sprintf("/shared/%d/%d", r.IntN(2), w)
					data := kvtest.Random(r.IntN(3)*100_000, uint64(step))
					switch r.IntN(5) {
					case 0, 1:
						require.NoError(t, fs.Put(ctx, p, data))
						content[w][p] = data
					case 2:
						session := fmt.Sprintf("/repo/_uploads/%d-%d", w, step)
						require.NoError(t, fs.SetAttrs(ctx, session, map[string][]byte{"startedat": {1}}, true))
						wr, err := fs.Resume(ctx, session)
						require.NoError(t, err)
						_, err = wr.Write(data)
						require.NoError(t, err)
						require.NoError(t, wr.Commit(ctx))
						require.NoError(t, fs.Move(ctx, session, p))
						content[w][p] = data
					case 3:
						if content[w][p] != nil {
							require.NoError(t, fs.Delete(ctx, p))
							delete(content[w], p)
						}
					case 4:
						if content[w][p] != nil {
							require.NoError(t, fs.Renew(ctx, p))
						}
					}
					working.Release(1)
					if r.IntN(4) == 0 {
						require.NoError(t, working.Acquire(ctx, 3))
						mu.Lock()
						now = now.Add(30 * time.Hour)
						mu.Unlock()
						working.Release(3)
					}
				}
			})
		}
		done := make(chan struct{})
		var tools sync.WaitGroup
		tools.Go(func() {
			fs := newTestFS(t, s, store.Options{Now: clock})
			for {
				inspect(t, fs, true)
				scrub(t, fs, true)
				_, err := fs.store.EmptyTrash(ctx)
				require.NoError(t, err)
				select {
				case <-done:
					return
				default:
				}
			}
		})
		wg.Wait()
		close(done)
		tools.Wait()
		now = now.Add(48 * time.Hour)
		fs := newTestFS(t, s, store.Options{Now: clock})
		inspect(t, fs, true)
		scrub(t, fs, true)
		if f := inspect(t, fs, true); len(f) > 0 {
			t.Errorf("seed %d: left: %v", seed, f)
		}
		for w := range content {
			for p, data := range content[w] {
				mustGet(t, fs, p, data)
				if !listed(t, fs, p) {
					t.Errorf("seed %d: %s is not listed", seed, p)
				}
			}
		}
	})
}

// If a writer has been open for longer than the grace period for orphaned chunks, it must not write
// its record.
func TestWriterFailsAfterGracePeriod(t *testing.T) {
	now := time.Now()
	fs := newTestFS(t, kvtest.NewMem(1), store.Options{Now: func() time.Time { return now }})
	ctx := context.Background()
	for size, stored := range map[int]bool{100: true, 300_000: false} {
		w, err := fs.Create(ctx, fmt.Sprint("/", size))
		require.NoError(t, err)
		_, err = w.Write(kvtest.Random(size, 1))
		require.NoError(t, err)
		now = now.Add(store.MinContentGrace)
		if err := w.Commit(ctx); (err == nil) != stored {
			t.Errorf("%d bytes: %v", size, err)
		}
		require.NoError(t, w.Cancel(ctx))
	}
}
