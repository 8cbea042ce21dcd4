package compat

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	m.Run()
}

const app = "shop/app"

// world is a volume with both registries. The end-to-end tests use the real Distribution.
type world struct {
	t *testing.T
	*Volume
	Target
}

func newWorld(t *testing.T) *world {
	return &world{t, &Volume{Root: t.TempDir(), Data: t.TempDir()}, Target{
		Images:   imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{}),
		Free:     func() int64 { return math.MaxInt64 },
		Progress: func(string) {},
		Audit:    func(string, string, digest.Digest) {},
		Log:      slog.New(slog.DiscardHandler),
	}}
}

func (w *world) image(n int) (config, manifest []byte) {
	config = fmt.Appendf(nil, `{"n":%d}`, n)
	return config, imagestest.Image(w.t, imagestest.Describe(config, v1.MediaTypeImageConfig), nil)
}

func pathDigest(content []byte) distpath.Digest {
	return distpath.Digest{Algorithm: "sha256", Hex: digest.FromBytes(content).Encoded()}
}

func (w *world) write(path, content string) {
	path = filepath.Join(w.Root, path)
	require.NoError(w.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(w.t, os.WriteFile(path, []byte(content), 0o644))
	require.NoError(w.t, os.Chtimes(path, time.Time{}, time.Now()))
}

func (w *world) pushOld(tag string, n int) digest.Digest {
	config, manifest := w.image(n)
	c, m := pathDigest(config), pathDigest(manifest)
	w.write(distpath.BlobData(c), string(config))
	w.write(distpath.LayerLink(app, c), c.String())
	if !exists(filepath.Join(w.Root, distpath.BlobData(m))) {
		w.write(distpath.BlobData(m), string(manifest))
	}
	w.write(distpath.ManifestLink(app, m), m.String())
	w.write(distpath.TagLink(app, tag), m.String())
	return digest.FromBytes(manifest)
}

func (w *world) pushNew(tag string, n int) digest.Digest {
	config, manifest := w.image(n)
	imagestest.PutBlob(w.t, w.Images, app, config)
	m := imagestest.Put(w.t, w.Images, app, manifest, tag)
	return m.Digest
}

func (w *world) restart() {
	w.Volume = &Volume{Root: w.Root, Data: w.Data}
	require.NoError(w.t, w.ImportAtStart(w.t.Context(), w.Target))
}

func (w *world) requireProblem(kind problem.Kind) problem.Problem {
	problems, err := w.Problems(w.t.Context())
	require.NoError(w.t, err)
	require.Len(w.t, problems, 1)
	require.Equal(w.t, kind.Code, problems[0].Code, problems[0].Cause)
	return problems[0]
}

// Whichever registry receives the pushes, each tag ends up with its last one, and a deleted image
// returns only if it is pushed again. A copy of the volume without its times changes nothing.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	for seed := range seedtest.Range(t, 0, 20) {
		synctest.Test(t, func(t *testing.T) { runModel(newWorld(t), seed) })
	}
}

func runModel(w *world, seed uint64) {
	t, random := w.t, rand.New(rand.NewPCG(seed, 0))
	tags := map[string]digest.Digest{"a": w.pushOld("a", 0)}
	present := map[digest.Digest]bool{tags["a"]: true}
	for round := range 8 {
		tag := "a"
		for range random.IntN(5) {
			time.Sleep(time.Second)
			tag = []string{"a", "b"}[random.IntN(2)]
			push := []func(string, int) digest.Digest{w.pushOld, w.pushNew}[random.IntN(2)]
			tags[tag] = push(tag, random.IntN(3))
			present[tags[tag]] = true
		}
		time.Sleep(time.Second)
		w.restart()
		w.requireProblem(removable)
		for _, name := range []string{"a", "b"} {
			got, _ := w.Images.Tag(t.Context(), app, name)
			require.Equal(t, tags[name], got.Digest, "seed %d, round %d, tag %s", seed, round, name)
		}
		for d, want := range present {
			_, err := w.Images.Manifest(t.Context(), app, d)
			require.Equal(t, want, err == nil, "seed %d, round %d: %v", seed, round, err)
		}

		time.Sleep(time.Second)
		if d := tags[tag]; d != "" && random.IntN(3) == 0 {
			require.NoError(t, imagestest.DeleteManifest(t.Context(), w.Images, app, d, ""))
			present[d] = false
			maps.DeleteFunc(tags, func(_ string, target digest.Digest) bool { return target == d })
		}
		if random.IntN(4) == 0 {
			time.Sleep(time.Second)
			keepsDirectories := random.IntN(2) == 0 // as a copy over the existing files does
			require.NoError(t, filepath.WalkDir(w.Root, func(path string, e fs.DirEntry, _ error) error {
				if e.IsDir() && keepsDirectories {
					return nil
				}
				return os.Chtimes(path, time.Time{}, time.Now())
			}))
			w.restart()
		}
	}
}

func TestOlderCopyMovesNoTag(t *testing.T) {
	for _, ofEarlierVersion := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			first := w.pushOld("latest", 1)
			w.pushOld("latest", 2)
			w.restart()
			time.Sleep(time.Second)
			own := w.pushNew("latest", 3)
			if ofEarlierVersion {
				r, err := w.readReceipt(app)
				require.NoError(t, err)
				r.Written = nil
				require.NoError(t, w.writeReceipt(&r))
			}
			// Without the data, pushOld writes the same files as a copy. The second call is a push.
			_, manifest := w.image(1)
			require.NoError(t, os.Remove(filepath.Join(w.Root, distpath.BlobData(pathDigest(manifest)))))
			for _, want := range []digest.Digest{own, first} {
				time.Sleep(time.Second)
				w.pushOld("latest", 1)
				w.restart()
				require.Equal(t, want, imagestest.Resolve(t, w.Images, app, "latest"))
			}
		})
	}
}

func TestPushesDuringAndAfterTheOverlap(t *testing.T) {
	w := newWorld(t)
	w.restart()
	w.pushOld("during", 1)
	require.Equal(t, problem.Notice, w.requireProblem(importPending).Severity)
	w.ImportAfter(t.Context(), 0, w.Target)
	w.requireProblem(removable)

	w.pushOld("after", 2)
	require.Equal(t, problem.Warning, w.requireProblem(importPending).Severity)
	w.restart()
	w.requireProblem(removable)

	require.NoError(t, os.RemoveAll(w.oldFiles()))
	w.restart()
	require.Equal(t, []string{"after", "during"}, imagestest.TagsOf(t, w.Images, app))
}

func TestEachChangeOfATagIsAudited(t *testing.T) {
	w := newWorld(t)
	var audited []string
	w.Audit = func(repository, tag string, d digest.Digest) {
		audited = append(audited, repository+":"+tag+"@"+d.String())
	}
	first := w.pushOld("1", 1)
	w.restart()
	w.pushOld("1", 1)
	w.restart()
	second := w.pushOld("1", 2)
	w.ImportAfter(t.Context(), 0, w.Target)
	require.Equal(t, []string{app + ":1@" + first.String(), app + ":1@" + second.String()}, audited)
}

func TestDamagedImageIsNamedUntilItIsRepaired(t *testing.T) {
	rebuild := func(w *world, tag string, n int) digest.Digest { return w.pushNew(tag, n+1) }
	for _, repair := range []func(*world, string, int) digest.Digest{(*world).pushOld, (*world).pushNew, rebuild} {
		w := newWorld(t)
		w.pushOld("good", 1)
		w.pushOld("bad", 2)
		config, _ := w.image(2)
		w.write(distpath.BlobData(pathDigest(config)), "damaged")
		w.write(distpath.Tags(app)+"/.DS_Store", "")
		w.restart()
		require.Equal(t, []string{"good"}, imagestest.TagsOf(t, w.Images, app))
		require.Contains(t, w.requireProblem(importFailed).Cause, "shop/app:bad (the referenced blob")
		repair(w, "bad", 2)
		w.restart()
		w.requireProblem(removable)
	}
}

func TestSymbolicLinksAreFollowed(t *testing.T) {
	w := newWorld(t)
	w.pushOld("1", 1)
	shop, moved := filepath.Join(w.Root, distpath.Repositories, "shop"), filepath.Join(w.Root, "moved")
	require.NoError(t, os.Rename(shop, moved))
	require.NoError(t, os.Symlink(moved, shop))
	w.restart()
	require.Equal(t, []string{"1"}, imagestest.TagsOf(t, w.Images, app))
}

func TestFullDiskPreventsOnlyTheFirstStart(t *testing.T) {
	w := newWorld(t)
	full := w.Target
	full.Free = func() int64 { return 100 }
	w.pushOld("1", 1)
	require.ErrorContains(t, w.ImportAtStart(t.Context(), full), "100 B free); enlarge it")
	w.restart()
	w.pushOld("2", 2)
	require.NoError(t, w.ImportAtStart(t.Context(), full))
	require.Contains(t, w.requireProblem(importPending).Cause, "100 B free")
}

func TestOnlyFailedFirstImportReleasesReserve(t *testing.T) {
	w := newWorld(t)
	w.Data = w.Root
	isReleased := func() bool {
		reserve := filepath.Join("1", engine.ReservePrefix+"1")
		w.write(reserve, "")
		w.CleanUpFailedStart()
		return !exists(filepath.Join(w.Data, reserve))
	}
	w.pushOld("1", 1)
	require.False(t, isReleased(), "another process may be importing")

	canceled, cancel := context.WithCancel(t.Context())
	interrupted := w.Target
	interrupted.Progress = func(string) { cancel() }
	require.ErrorIs(t, w.ImportAtStart(canceled, interrupted), context.Canceled)
	require.True(t, isReleased())

	w.restart()
	require.False(t, isReleased())
}

// Later versions must understand this receipt, or deleted images would return.
func TestStoredReceipt(t *testing.T) {
	w := newWorld(t)
	d := w.pushOld("1", 1)
	const stored = `{"repository":"shop/app","created":"2026-01-02T03:04:05Z","links":{
		"1":{"digest":"D","pushed":"2026-01-02T03:04:06Z"},"D":{"digest":"D","pushed":"2026-01-02T03:04:06Z"}}}`
	w.Data = w.Root
	w.write("distribution/imported", "")
	w.write("distribution/"+digest.FromString(app).Encoded()+".json", strings.ReplaceAll(stored, "D", d.String()))
	require.True(t, w.IsImported())
	w.restart()
	_, err := w.Images.Manifest(t.Context(), app, d)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
}

func TestUnusedVolumeIsReportedUntilItIsImported(t *testing.T) {
	w := newWorld(t)
	isReported := func() bool {
		problems, err := w.UnusedProblems(t.Context(), w.Images)
		require.NoError(t, err)
		return slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.Code == volumeUnused.Code && p.ID != "" })
	}
	require.False(t, isReported())
	d := w.pushOld("1", 1)
	w.pushNew("1", 2)
	require.True(t, isReported())

	files, err := distfs.Open(w.Root)
	require.NoError(t, err)
	_, err = importer.New(files, w.Images, importer.Options{}).Run(t.Context())
	require.NoError(t, err)
	require.False(t, isReported())
	require.NoError(t, imagestest.DeleteManifest(t.Context(), w.Images, app, d, ""))
	require.False(t, isReported())
}

// Copying an image back to Distribution writes links that stay pending until the next start.
func TestDeletionWinsOverAnEarlierPendingPush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.restart()
		copiedBack := w.pushNew("copied", 1)
		w.pushOld("copied", 1)
		retagged := w.pushNew("first", 2)
		w.pushOld("unseen", 2)
		time.Sleep(time.Second)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), w.Images, app, copiedBack, ""))
		require.NoError(t, imagestest.DeleteManifest(t.Context(), w.Images, app, retagged, ""))

		w.restart()
		w.requireProblem(removable)
		_, err := w.Images.Manifest(t.Context(), app, copiedBack)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
		require.Equal(t, []string{"unseen"}, imagestest.TagsOf(t, w.Images, app), "nobody has deleted this tag")
	})
}

func TestRootIsNotTakenForASubdirectory(t *testing.T) {
	w := newWorld(t)
	w.pushOld("outer", 1)
	w.Root = filepath.Join(w.Root, "docker", "registry")
	w.pushOld("inner", 2)
	w.restart()
	require.Equal(t, []string{"inner"}, imagestest.TagsOf(t, w.Images, app))
}

func TestCorrectedImageMayShareBlobsWithAPurgedOne(t *testing.T) {
	w := newWorld(t)
	config, _ := w.image(1)
	secret := []byte("secret")
	imagestest.PutBlob(t, w.Images, app, config)
	imagestest.PutBlob(t, w.Images, app, secret)
	content := imagestest.Image(t, imagestest.Describe(config, v1.MediaTypeImageConfig),
		nil, imagestest.Describe(secret, v1.MediaTypeImageLayer))
	leaked := imagestest.Put(t, w.Images, app, content, "leaked")
	_, err := gc.New(w.Images, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: app, Digest: leaked.Digest, By: images.ByPurge})
	require.NoError(t, err)

	w.pushOld("corrected", 1)
	w.restart()
	require.Equal(t, []string{"corrected"}, imagestest.TagsOf(t, w.Images, app))
}
