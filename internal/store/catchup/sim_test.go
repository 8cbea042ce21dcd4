package catchup_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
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
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func TestMain(m *testing.M) { imagestest.Main(m) }

// Groups reboot in turn, while registries push, delete, purge, and collect garbage, and while slow
// or paused copiers catch up. Some registries are killed with writes in flight. Every majority must
// show exactly what was acknowledged, and so must each single group whenever no gap is marked.
func TestSimulation(t *testing.T) {
	longtest.Skip(t)
	kvtest.UseOneThread(t)
	for seed := range seedtest.Range(t, 1, 20) {
		require.Empty(t, play(t, seed, ""))
	}
}

func TestSimulationFindsPlantedBugs(t *testing.T) {
	if !seedtest.Planted() {
		t.Skip("needs -planted")
	}
	kvtest.UseOneThread(t)
	for _, b := range []bug{
		overwritesRecords, overwritesLists, comparesOnce, ignoresPauses, skipsUploads, skipsTombstones, leavesChunks, clearsNewMarks,
		storesNoEntry, removesEntryEarly, marksNoGroup,
	} {
		t.Run(string(b), func(t *testing.T) {
			for seed := range uint64(500) {
				if violation := play(t, seed, b); violation != "" {
					t.Logf("seed %d: %s", seed, violation)
					return
				}
			}
			t.Error("the simulation does not find the bug")
		})
	}
}

const (
	day        = 24 * time.Hour
	repository = "app"
	tokenList  = "tokens:"
)

// world is one run of the simulation. As a testing.TB, it turns a failed assertion into the result
// of the run.
type world struct {
	testing.TB
	violation string

	rand    *rand.Rand
	bug     bug
	groups  *kvtest.Mem
	current *images.Store
	// other is the second registry. In some runs, it acts as an earlier version, which writes and
	// removes in the same way, but marks no gaps.
	other      *images.Store
	otherIsOld bool
	copiers    sync.WaitGroup

	tags    map[string]*db.Manifest // nil after a deletion
	deleted []digest.Digest
	tokens  map[string]bool       // false after a revocation
	uploads []func(*images.Store) // each finishes a running upload
}

func (w *world) Errorf(format string, args ...any) { w.violation += fmt.Sprintf(format, args...) }
func (w *world) FailNow()                          { panic(w) }

func play(t *testing.T, seed uint64, b bug) (violation string) {
	cryptotest.SetGlobalRandom(t, seed)
	w := &world{
		rand: rand.New(rand.NewPCG(seed, 0)), bug: b, groups: kvtest.NewMem(1, 2, 3), otherIsOld: seed%3 == 0,
		tags: make(map[string]*db.Manifest), tokens: make(map[string]bool),
	}
	synctest.Test(t, func(t *testing.T) {
		w.TB = t
		defer w.copiers.Wait()
		defer func() {
			if r := recover(); r != nil && r != w {
				panic(r)
			}
		}()
		w.run()
	})
	return w.violation
}

func (w *world) open(groups kv.Store) *images.Store {
	return imagestest.Open(w, groups, store.Options{ChunkSize: 64 << 10}, db.Options{Grace: 3 * time.Hour})
}

func (w *world) run() {
	w.current = w.open(w.groups)
	w.other = w.open(w.groups)
	records := w.current.DB().Records()
	imagestest.CollectedUntil(w, records, time.Now())
	changes := []func(*images.Store){w.push, w.push, w.beginUpload, w.finishUploads, w.delete, w.grant, w.revoke}
	for range 4 {
		down := 1 + w.rand.Uint32N(3)
		w.groups.SetDown(down, true)
		w.act(4, changes)
		w.idle()
		w.groups.SetDown(down, false)
		w.startCopier()
		w.act(4, append(changes, w.purge, w.collect, w.collect))
		w.idle()
		if w.rand.IntN(2) == 0 {
			w.collect(w.other)
		}
		if w.rand.IntN(3) == 0 {
			w.crash()
		}
		w.verify()
	}
	w.finishUploads(w.current)
	w.copiers.Wait()
	w.verify()

	w.otherIsOld = false
	w.catchUp()
	w.crash()
	w.catchUp()
	w.verifyNoChunkRemains()
}

func (w *world) catchUp() {
	w.saveMarks()
	require.NoError(w, check.CatchUp(w.Context(), w.current.DB().Records(), nil))
	require.False(w, w.isMarked())
	w.verify()
}

func (w *world) act(steps int, actions []func(*images.Store)) {
	for range steps {
		time.Sleep(time.Duration(1 + w.rand.Int64N(int64(10*time.Second))))
		pick(w, actions)(pick(w, []*images.Store{w.current, w.other}))
		w.saveMarks()
	}
}

func pick[T any](w *world, from []T) T { return from[w.rand.IntN(len(from))] }

// idle may last longer than the tombstones of records, or of list entries.
func (w *world) idle() {
	pause := pick(w, []time.Duration{0, 5 * time.Minute, 3 * time.Hour, day + time.Hour})
	if pause > time.Hour {
		w.finishUploads(w.current)
		w.saveMarks()
	}
	time.Sleep(pause)
}

func (w *world) saveMarks() {
	synctest.Wait()
	require.NoError(w, w.current.DB().Records().Groups().SaveGapMarks(w.Context()))
	if !w.otherIsOld {
		require.NoError(w, w.other.DB().Records().Groups().SaveGapMarks(w.Context()))
	}
}

func (w *world) isMarked() bool {
	marks, err := w.current.DB().Records().Groups().GapMarks(w.Context())
	require.NoError(w, err)
	return len(marks) > 0
}

// startCopier ignores the lease, which cannot stop a paused copier either.
func (w *world) startCopier() {
	groups := &copierStore{Mem: w.groups, seed: w.rand.Uint64(), pauseOne: pick(w, []int{200, 1 << 30}), bug: w.bug}
	records, err := store.New(groups, store.Options{Now: groups.now})
	require.NoError(w, err)
	w.copiers.Go(func() {
		defer records.Close()
		_ = check.CatchUp(context.Background(), records, nil) // Outages and pauses make it fail.
	})
}

func (w *world) layer() []byte { return kvtest.Random(format.InlineLimit+1, w.rand.Uint64()) }
func (w *world) tag() string   { return fmt.Sprint("v", w.rand.IntN(3)) }

func (w *world) push(s *images.Store) {
	w.putManifest(s, imagestest.PutBlob(w, s, repository, w.layer()))
}

func (w *world) putManifest(s *images.Store, blob v1.Descriptor) {
	tag := w.tag()
	old := w.tags[tag]
	w.tags[tag] = imagestest.Put(w, s, repository, imagestest.Image(w, blob, nil), tag)
	w.deleteManifest(s, old)
}

// beginUpload sends a chunk to which no record refers until finishUploads.
func (w *world) beginUpload(s *images.Store) {
	content := slices.Concat(w.layer(), w.layer())
	blob := imagestest.Describe(content, v1.MediaTypeImageLayer)
	end, sender := io.Pipe()
	w.Cleanup(func() { sender.CloseWithError(io.ErrUnexpectedEOF) })
	done := make(chan error, 1)
	go func() {
		_, err := s.PutBlob(w.Context(), repository, io.MultiReader(bytes.NewReader(content), end), blob.Digest, "")
		done <- err
	}()
	w.uploads = append(w.uploads, func(s *images.Store) {
		sender.Close()
		require.NoError(w, <-done)
		w.putManifest(s, blob)
	})
}

func (w *world) finishUploads(s *images.Store) {
	for _, finish := range w.uploads {
		finish(s)
	}
	w.uploads = nil
}

func (w *world) delete(s *images.Store) {
	tag := w.tag()
	w.deleteManifest(s, w.tags[tag])
	w.tags[tag] = nil
}

func (w *world) deleteManifest(s *images.Store, m *db.Manifest) {
	if m != nil {
		require.NoError(w, imagestest.DeleteManifest(w.Context(), s, repository, m.Digest, ""))
		w.deleted = append(w.deleted, m.Digest)
	}
}

func (w *world) purge(s *images.Store) {
	tag := w.tag()
	if m := w.tags[tag]; m != nil {
		_, err := gc.New(s, gc.Options{}).Purge(w.Context(), gc.Purge{Repository: repository, Digest: m.Digest})
		require.NoError(w, err)
		w.tags[tag] = nil
		w.deleted = append(w.deleted, m.Digest)
	}
}

// grant stores a record and a list entry whose tombstones will expire, as those of a token do.
func (w *world) grant(s *images.Store) {
	records := s.DB().Records()
	name := fmt.Sprint("token:", len(w.tokens))
	require.NoError(w, records.Save(w.Context(), name, []byte("valid")))
	require.NoError(w, records.Append(w.Context(), tokenList, format.Add(name, records.Now())))
	w.tokens[name] = true
}

func (w *world) revoke(s *images.Store) {
	records := s.DB().Records()
	for _, name := range slices.Sorted(maps.Keys(w.tokens)) {
		if w.tokens[name] {
			require.NoError(w, records.Write(w.Context(), &format.Record{State: format.StateTombstone, Timestamp: records.Now(), Name: name}))
			require.NoError(w, records.Append(w.Context(), tokenList, format.Drop(name, records.Now())))
			require.NoError(w, records.ExpireTombstone(w.Context(), name))
			w.tokens[name] = false
		}
	}
}

func (w *world) collect(s *images.Store) {
	records := s.DB().Records()
	imagestest.RunGC(w, s, gc.RunOptions{})
	_, err := records.EmptyTrash(w.Context())
	require.NoError(w, err)
	list := store.NewJournals(records, format.FlagsList, store.NewList).Get(tokenList)
	for range 2 { // The first call may only repair the replicas.
		_, err = list.Compact(w.Context(), func(int, int) bool { return true })
		require.NoError(w, err)
	}
}

func (w *world) verify() {
	w.saveMarks()
	views := [][]uint32{{1, 2}, {1, 3}, {2, 3}}
	if !w.otherIsOld && !w.isMarked() {
		views = [][]uint32{{1}, {2}, {3}}
	}
	for _, groups := range views {
		w.verifyGroups(groups)
	}
}

// verifyGroups reads a copy of some groups, so that read repair cannot do the copier's work.
func (w *world) verifyGroups(groups []uint32) {
	ctx := w.Context()
	snapshot := kvtest.NewMem(groups...)
	w.groups.Lock()
	for _, g := range groups {
		snapshot.Values[g] = maps.Clone(w.groups.Values[g])
	}
	w.groups.Unlock()
	s := w.open(snapshot)
	defer s.DB().Records().Close()
	listed, _, _ := s.Tags(ctx, repository, "", 100) // The repository may not exist.
	for tag, want := range w.tags {
		require.Equal(w, want != nil, slices.Contains(listed, tag), "groups %v list %s", groups, tag)
		got, err := s.Tag(ctx, repository, tag)
		if want == nil {
			require.ErrorIs(w, err, images.ErrTagUnknown, "groups %v", groups)
			continue
		}
		require.Equal(w, want.Digest, got.Digest, "groups %v: %v", groups, err)
		imagestest.RequireComplete(w, s, repository, want)
	}
	for _, d := range w.deleted {
		_, err := s.Manifest(ctx, repository, d)
		require.ErrorIs(w, err, images.ErrManifestUnknown, "groups %v", groups)
	}
	list, err := s.DB().Records().List(ctx, tokenList)
	require.NoError(w, err)
	for name, isValid := range w.tokens {
		rec, err := s.DB().Records().Read(ctx, name)
		require.NoError(w, err)
		require.Equal(w, isValid, rec.Exists(), "groups %v have %s", groups, name)
		require.Equal(w, isValid, list.Has(name), "groups %v list %s", groups, name)
	}
}

// verifyNoChunkRemains deletes all images, and waits for garbage collection.
func (w *world) verifyNoChunkRemains() {
	for _, m := range w.tags {
		w.deleteManifest(w.current, m)
	}
	for _, hours := range []time.Duration{6, 6, 6, 9, 3, 3} {
		time.Sleep(hours * time.Hour)
		w.collect(w.current)
	}
	for _, g := range w.groups.Groups() {
		require.Empty(w, w.groups.Keys(g, "chunk:"), "group %d", g)
	}
}
