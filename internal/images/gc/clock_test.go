package gc_test

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// wall is a wall clock that the test sets.
type wall struct {
	mu  sync.Mutex
	now time.Time
}

func (w *wall) Now() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.now
}

func (w *wall) add(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now = w.now.Add(d)
}

// begin starts a registry that uses this clock. The test must not use registries that it started
// earlier, because each process remembers the timestamps that it has issued.
func (w *wall) begin(t *testing.T, groups kv.Store) (*images.Store, *store.Records) {
	t.Helper()
	s := imagestest.Open(t, groups, store.Options{ChunkSize: 128 << 10, Now: w.Now}, db.Options{Grace: 3 * time.Hour, Now: w.Now})
	return s, s.Records()
}

const year = 365 * 24 * time.Hour

func eachMem(t *testing.T, f func(t *testing.T, groups *kvtest.Mem)) {
	t.Run("1 group", func(t *testing.T) { f(t, kvtest.NewMem(1)) })
	t.Run("3 groups", func(t *testing.T) { f(t, kvtest.NewMem(1, 2, 3)) })
}

// runOnce runs one round of a registry's periodic background work.
func runOnce(t *testing.T, s *images.Store) {
	t.Helper()
	ours, err := gc.New(s, gc.Options{}).Lease(t.Context(), "me")
	require.NoError(t, err)
	require.True(t, ours)
	imagestest.RunGC(t, s, gc.RunOptions{})
	_, err = gc.New(s, gc.Options{}).EmptyTrash(t.Context())
	require.NoError(t, err)
}

// requireCollects lets 30 hours pass, which must remove an unused blob and its chunks, but keep an
// image.
func (w *wall) requireCollects(t *testing.T, s *images.Store, groups *kvtest.Mem, unused digest.Digest, kept *db.Manifest) {
	t.Helper()
	for range 30 {
		runOnce(t, s)
		w.add(time.Hour)
	}
	_, err := s.Blob(t.Context(), "r", unused)
	require.ErrorIs(t, err, images.ErrBlobUnknown, "no manifest ever used it")
	for g, values := range groups.Values {
		for key := range values {
			require.False(t, format.IsChunk(key), "group %d still has %s", g, key)
		}
	}
	_, err = s.Manifest(t.Context(), "r", kept.Digest)
	require.NoError(t, err)
}

// A registry ran garbage collection while its clock was a year ahead. After the clock is corrected,
// garbage is still collected on time, not a year later.
func TestCollectionAfterClockWasAhead(t *testing.T) {
	longtest.Skip(t)
	eachMem(t, func(t *testing.T, groups *kvtest.Mem) {
		w := &wall{now: time.Now()}
		s, _ := w.begin(t, groups)
		m := imagestest.PutImage(t, s, "r", 1, "v1")
		big := imagestest.PutBlob(t, s, "r", imagestest.Random(300_000, 9))
		w.add(year)
		s, _ = w.begin(t, groups)
		_, err := gc.New(s, gc.Options{}).Lease(t.Context(), "ahead")
		require.NoError(t, err)
		imagestest.RunGC(t, s, gc.RunOptions{DryRun: true}) // a dry run, because everything looks expired to this clock
		require.NoError(t, gc.New(s, gc.Options{}).SetCursor(t.Context(), w.Now()))
		_, err = gc.New(s, gc.Options{}).EmptyTrash(t.Context())
		require.NoError(t, err)

		w.add(-year)
		s, _ = w.begin(t, groups)
		w.requireCollects(t, s, groups, big.Digest, m)
	})
}

// If a registry is shut down before its first garbage collection, it still finds its garbage when
// it is started years later.
func TestCollectionAfterYears(t *testing.T) {
	longtest.Skip(t)
	eachMem(t, func(t *testing.T, groups *kvtest.Mem) {
		w := &wall{now: time.Now()}
		s, _ := w.begin(t, groups)
		m := imagestest.PutImage(t, s, "r", 1, "v1")
		big := imagestest.PutBlob(t, s, "r", imagestest.Random(300_000, 9))
		deleted := imagestest.PutBlob(t, s, "r", imagestest.Random(400_000, 8))
		require.NoError(t, s.DeleteBlob(t.Context(), "r", deleted.Digest))

		w.add(2 * year)
		s, _ = w.begin(t, groups)
		found, err := gc.New(s, gc.Options{}).Garbage(t.Context())
		require.NoError(t, err)
		require.GreaterOrEqual(t, found.Bytes+found.Trash, big.Size)
		w.requireCollects(t, s, groups, big.Digest, m)
	})
}

// rewrite does what the command fsck --rewrite-future does.
func rewrite(t *testing.T, w *wall, groups kv.Store) {
	t.Helper()
	require.NoError(t, rewriteUntil(t.Context(), t, w, groups, nil))
	require.Empty(t, future(t, w, groups))
}

// rewriteUntil is like rewrite, but calls the function stop before each record, and ends with the
// first error that stop returns.
func rewriteUntil(ctx context.Context, t *testing.T, w *wall, groups kv.Store, stop func() error) error {
	t.Helper()
	_, fs := w.begin(t, groups)
	c := check.NewChecker(fs, check.Options{Repair: true})
	r := c.NewRewriter(func(list string) string { return db.CurrentReviewList(list, w.Now(), 0) })
	require.NoError(t, r.Load(ctx))
	each := func(f func(ctx context.Context, s *check.Copies) ([]check.Finding, error)) error {
		list, err := c.Slice(ctx, 0, 1)
		require.NoError(t, err)
		for _, s := range list {
			if stop != nil {
				if err := stop(); err != nil {
					return err
				}
			}
			if _, err := f(ctx, s); err != nil {
				return err
			}
		}
		return nil
	}
	if err := each(r.Collect); err != nil {
		return err
	}
	if some, err := r.Seal(ctx); err != nil || !some {
		return err
	}
	if err := each(r.Rewrite); err != nil {
		return err
	}
	return r.Finish(ctx)
}

// future returns the names that fsck reports as having future timestamps.
func future(t *testing.T, w *wall, groups kv.Store) (names []string) {
	t.Helper()
	_, fs := w.begin(t, groups)
	c := check.NewChecker(fs, check.Options{})
	list, err := c.Slice(t.Context(), 0, 1)
	require.NoError(t, err)
	for _, s := range list {
		findings, err := c.CheckFuture(t.Context(), s)
		require.NoError(t, err)
		for _, f := range findings {
			names = append(names, f.Path+f.Key)
		}
	}
	return names
}

// A registry pushes, moves tags, and deletes while its clock is a year ahead. After the clock is
// corrected, everything is readable. Changing that data fails with an error that explains why, and
// other writes work. After fsck --rewrite-future, everything works again and the content is
// unchanged.
func TestClockThatWasAYearAhead(t *testing.T) {
	racetest.SkipSequential(t)
	eachMem(t, func(t *testing.T, groups *kvtest.Mem) {
		w := &wall{now: time.Now()}
		s, _ := w.begin(t, groups)
		old := imagestest.PutImage(t, s, "r", 1, "old", "moved", "untagged")
		doomed := imagestest.PutImage(t, s, "r", 2, "doomed")
		imagestest.PutImage(t, s, "emptied", 3, "v1")
		dead := imagestest.PutBlob(t, s, "r", imagestest.Random(300_000, 9))

		w.add(year)
		s, _ = w.begin(t, groups)
		ctx := t.Context()
		moved := imagestest.PutImage(t, s, "r", 4, "moved", "new")
		big := imagestest.Random(300_000, 5)
		layer := imagestest.PutBlob(t, s, "r", big)
		imagestest.Put(t, s, "r", old.Content, "pinned")
		require.NoError(t, imagestest.DeleteTag(ctx, s, "r", "untagged", ""))
		require.NoError(t, imagestest.DeleteManifest(ctx, s, "r", doomed.Digest, ""))
		require.NoError(t, s.DeleteBlob(ctx, "r", dead.Digest))
		only, err := s.Tagged(ctx, "emptied", "v1")
		require.NoError(t, err)
		require.NoError(t, imagestest.DeleteManifest(ctx, s, "emptied", only.Digest, ""))
		upload := images.NewUploadID()
		_, err = s.Append(ctx, "r", upload, 0, "", bytes.NewReader(big[:150_000]))
		require.NoError(t, err)

		w.add(-year)
		s, _ = w.begin(t, groups)
		read := func() {
			t.Helper()
			for tag, want := range map[string]digest.Digest{"old": old.Digest, "pinned": old.Digest, "moved": moved.Digest, "new": moved.Digest} {
				m, err := s.Tagged(ctx, "r", tag)
				require.NoError(t, err)
				require.Equal(t, want, m.Digest, tag)
			}
			require.Equal(t, big, imagestest.ReadBlob(t, s, "r", layer.Digest))
			for _, gone := range []string{"untagged", "doomed"} {
				_, err := s.Tagged(ctx, "r", gone)
				require.ErrorIs(t, err, images.ErrManifestUnknown, gone)
			}
			_, err := s.Manifest(ctx, "r", doomed.Digest)
			require.ErrorIs(t, err, images.ErrManifestUnknown)
			_, err = s.Blob(ctx, "r", dead.Digest)
			require.ErrorIs(t, err, images.ErrBlobUnknown)
			require.Equal(t, []string{"moved", "new", "old", "pinned"}, imagestest.TagsOf(t, s, "r"))
		}
		read()
		refused := func(err error) {
			t.Helper()
			var clock *quorum.ClockError
			require.ErrorAs(t, err, &clock)
			require.InDelta(t, year.Hours(), clock.Ahead().Hours(), 1)
			require.NotEmpty(t, clock.Record)
		}
		put := func(repository string, content []byte, tags ...string) error {
			_, err := s.PutManifest(ctx, repository, images.PutManifest{Content: content, Tags: tags})
			return err
		}
		refused(put("r", old.Content, "moved"))
		refused(put("r", old.Content, "untagged"))
		refused(imagestest.DeleteTag(ctx, s, "r", "new", ""))
		refused(imagestest.DeleteManifest(ctx, s, "r", moved.Digest, ""))
		read()
		require.NoError(t, put("r", moved.Content, "moved"), "it is there already")
		require.NoError(t, put("r", old.Content, "old", "other"))
		require.NoError(t, imagestest.DeleteTag(ctx, s, "r", "other", ""))
		imagestest.PutImage(t, s, "elsewhere", 6, "v1")
		runOnce(t, s)
		read()
		names := future(t, w, groups)
		for _, name := range []string{db.TagKey("r", "moved"), db.TagKey("r", "untagged"), db.ManifestKey("r", moved.Digest), db.TagsList("r")} {
			require.Contains(t, names, name)
		}
		require.NotContains(t, names, db.TagKey("r", "old"))

		// Interrupt the rewrite repeatedly.
		for n := 1; ; n += 7 {
			left := n
			err := rewriteUntil(ctx, t, w, groups, func() error {
				if left--; left < 0 {
					return context.Canceled
				}
				return nil
			})
			if err == nil {
				break
			}
			require.ErrorIs(t, err, context.Canceled)
		}
		rewrite(t, w, groups) // nothing is left to rewrite
		s, _ = w.begin(t, groups)
		read()
		imagestest.PutImage(t, s, "r", 2, "doomed")
		require.NoError(t, put("r", old.Content, "moved", "untagged"))
		require.NoError(t, imagestest.DeleteTag(ctx, s, "r", "new", ""))
		require.NoError(t, imagestest.DeleteManifest(ctx, s, "r", moved.Digest, ""))
		imagestest.PutBlob(t, s, "r", imagestest.Random(300_000, 9))
		imagestest.PutImage(t, s, "emptied", 3, "v1")
		require.Equal(t, []string{"elsewhere", "emptied", "r"}, imagestest.Repositories(t, s))
		u, err := s.Append(ctx, "r", upload, 150_000, "", bytes.NewReader(big[150_000:]))
		require.NoError(t, err)
		require.EqualValues(t, len(big), u.Size)

		// Pending reviews and trash are processed now rather than in a year, so the unreferenced
		// layer is collected.
		for range imagestest.Long {
			runOnce(t, s)
			w.add(time.Hour)
		}
		_, err = s.Blob(ctx, "r", layer.Digest)
		require.ErrorIs(t, err, images.ErrBlobUnknown)
		_, err = s.Tagged(ctx, "r", "moved")
		require.NoError(t, err)
		require.Empty(t, future(t, w, groups))
	})
}

// Rewriting the timestamps preserves the order of versions, even on groups that have missed writes.
// The acknowledged version therefore stays the newest.
func TestRewrittenCopiesKeepTheirOrder(t *testing.T) {
	groups := kvtest.NewMem(1, 2, 3)
	w := &wall{now: time.Now().Add(year)}
	s, _ := w.begin(t, groups)
	first, second := imagestest.PutImage(t, s, "r", 1, "v"), imagestest.PutImage(t, s, "r", 2)
	groups.SetDown(3, true)
	imagestest.Put(t, s, "r", second.Content, "v")
	groups.SetDown(3, false)
	w.add(-year)
	rewrite(t, w, groups)
	for _, downGroup := range []uint32{1, 2, 3} {
		groups.SetDown(downGroup, true)
		s, _ = w.begin(t, groups)
		m, err := s.Tagged(t.Context(), "r", "v")
		require.NoError(t, err)
		require.Equal(t, second.Digest, m.Digest)
		groups.SetDown(downGroup, false)
	}
	imagestest.Put(t, s, "r", first.Content, "v")
}

// The rewrite detects a registry that is writing concurrently, and loses none of that registry's
// writes.
func TestRewriteNoticesARunningRegistry(t *testing.T) {
	groups := kvtest.NewMem(1)
	w := &wall{now: time.Now().Add(year)}
	s, _ := w.begin(t, groups)
	imagestest.PutImage(t, s, "r", 1, "v")
	w.add(-year)
	written := "what another registry has written at the same moment"
	groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op == "write" && key == db.TagKey("r", "v") {
			v := groups.Values[1][key]
			v.Data = []byte(written)
			groups.Values[1][key] = v
		}
		return nil, nil
	}, nil)
	err := rewriteUntil(t.Context(), t, w, groups, nil)
	require.ErrorIs(t, err, check.ErrChangedMeanwhile)
	require.Contains(t, err.Error(), db.TagKey("r", "v"))
	require.Equal(t, written, string(groups.Values[1][db.TagKey("r", "v")].Data))
}
