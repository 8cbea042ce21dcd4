package fsck

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"testing"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The tests create much garbage and keep little, so the garbage collector can run less often.
func TestMain(m *testing.M) {
	imagestest.StartEpochNow()
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	debug.SetGCPercent(400)
	// A merge waits for route changes to propagate, so let tests overlap. A -parallel flag on the
	// command line overrides this.
	_ = flag.Set("test.parallel", "3")
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

// target is the storage that the commands under test work on.
type target struct {
	*driver.Driver
	storage *backend.Storage
}

func (t target) fsck(ctx context.Context, opt Options) (*Report, error) {
	return Fsck(ctx, t.storage, opt)
}

func (t target) scrub(ctx context.Context, opt Options) (*Report, error) {
	return Scrub(ctx, t.storage, opt)
}

func open(t *testing.T, c *ellipticstest.Cluster, groups string) target {
	t.Helper()
	return openNodes(t, c.Remotes(), groups)
}

func openNodes(t *testing.T, nodes []string, groups string) target {
	t.Helper()
	return openWith(t, map[string]any{"nodes": nodes, "groups": groups, "waittimeout": "1m", "chunksize": "64KiB"})
}

func openWith(t *testing.T, parameters map[string]any) target {
	t.Helper()
	p, err := config.ParseParameters(parameters)
	require.NoError(t, err)
	s, err := backend.Open(t.Context(), p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return newTarget(t, s)
}

// newTarget returns a target on a storage. Its driver is closed before the storage.
func newTarget(t *testing.T, s *backend.Storage) target {
	t.Helper()
	require.NoError(t, s.WaitForTool(t.Context()))
	d, err := driver.New(context.Background(), s.Client, driver.Parameters(s.Parameters.Driver), driver.Options{Mode: driver.Inspect})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return target{d, s}
}

// awaitInSync waits until the driver has marked the groups of a new store. A write that races with
// this may leave a group out of the quorum until it has been backfilled.
func (d target) awaitInSync(t *testing.T) {
	t.Helper()
	require.Eventually(t, func() bool {
		states, err := d.storage.Store().Groups().RefreshSyncStates(t.Context())
		for _, state := range states {
			if !state.InSync || state.GroupCount == 0 {
				return false
			}
		}
		return err == nil
	}, time.Minute, time.Millisecond)
}

// noTrash records that earlier days have no garbage and no trash, so that runs do not scan them.
func (t target) noTrash(tt *testing.T) {
	tt.Helper()
	imagestest.CollectedUntil(tt, t.storage.Store(), time.Now())
	_, err := t.EmptyTrash(tt.Context())
	if !errors.Is(err, kv.ErrRingPropagating) { // emptying the trash fails if nodes have just joined
		require.NoError(tt, err)
	}
}

// put writes a file directly, since only the stored files matter here and not how they were pushed.
func put(t *testing.T, d target, p string, content []byte) {
	t.Helper()
	require.NoError(t, d.PutContent(context.Background(), p, content))
}

func link(t *testing.T, d target, p string, to digest.Digest) { put(t, d, p, []byte(to)) }

// blobData returns the path of a blob's content.
func blobData(d digest.Digest) string {
	return distpath.BlobData(distpath.Digest{Algorithm: string(d.Algorithm()), Hex: d.Encoded()})
}

// pushImage stores an image with one layer, and returns the digests of its manifest and layer.
func pushImage(t *testing.T, d target, repository, tag string, layer []byte) (manifest, blob digest.Digest) {
	t.Helper()
	repo := path.Join(distpath.Repositories, repository)
	config := []byte("{}")
	for _, b := range [][]byte{config, layer} {
		dgst := digest.FromBytes(b)
		put(t, d, blobData(dgst), b)
		link(t, d, path.Join(repo, "_layers/sha256", dgst.Encoded(), "link"), dgst)
	}
	type desc = map[string]any
	m, err := json.Marshal(desc{
		"schemaVersion": 2,
		"config":        desc{"digest": digest.FromBytes(config), "size": len(config)},
		"layers":        []desc{{"digest": digest.FromBytes(layer), "size": len(layer)}},
	})
	require.NoError(t, err)
	manifest = digest.FromBytes(m)
	put(t, d, blobData(manifest), m)
	link(t, d, path.Join(repo, "_manifests/revisions/sha256", manifest.Encoded(), "link"), manifest)
	link(t, d, path.Join(repo, "_manifests/tags", tag, "index/sha256", manifest.Encoded(), "link"), manifest)
	link(t, d, path.Join(repo, "_manifests/tags", tag, "current/link"), manifest)
	return manifest, digest.FromBytes(layer)
}

func lines(r *Report) (list []string) {
	for _, f := range r.Findings {
		list = append(list, string(f.Problem)+" "+f.Path)
	}
	return list
}

func TestFsckChecksImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	d := open(t, ellipticstest.Start(t, 1), "1")
	d.noTrash(t)
	ctx := context.Background()
	layers := make([][]byte, 5)
	manifests, blobs := make([]digest.Digest, 5), make([]digest.Digest, 5)
	for i := range layers {
		layers[i] = bytes.Repeat([]byte{byte(i)}, 100_000)
		manifests[i], blobs[i] = pushImage(t, d, fmt.Sprint("a/repo", i), "1", layers[i])
	}
	opt := Options{Offline: true, Digests: true}
	r, err := d.fsck(ctx, opt)
	require.NoError(t, err)
	require.Empty(t, r.Findings)
	require.True(t, r.Complete)

	require.NoError(t, d.Delete(ctx, path.Dir(blobData(manifests[0]))))
	require.NoError(t, d.Delete(ctx, path.Dir(blobData(blobs[1]))))
	require.NoError(t, d.Delete(ctx, path.Join(distpath.Repositories, "a/repo2/_manifests/revisions/sha256", manifests[2].Encoded())))
	lostLink := path.Join(distpath.Repositories, "a/repo3/_layers/sha256", blobs[3].Encoded(), distpath.Link)
	require.NoError(t, d.Delete(ctx, lostLink))
	require.NoError(t, d.storage.Store().Groups().RemoveEverywhere(ctx, format.RecordKey(lostLink)))
	put(t, d, blobData(blobs[4]), bytes.Repeat([]byte("x"), 100_000))
	want := []string{
		"manifest without content a/repo0@" + manifests[0].String(),
		"missing layer a/repo1@" + manifests[1].String(),
		"tag without manifest a/repo2:1",
		"missing layer link a/repo3@" + manifests[3].String(),
		"wrong digest " + blobData(blobs[4]),
	}
	opt.DryRun = true
	r, err = d.fsck(ctx, opt)
	require.NoError(t, err)
	require.ElementsMatch(t, want, lines(r))
	require.Equal(t, 5, r.Left)

	opt.DryRun = false
	r, err = d.fsck(ctx, opt)
	require.NoError(t, err)
	require.ElementsMatch(t, want, lines(r))
	require.Equal(t, 1, r.Repaired)
	_, err = d.Stat(ctx, blobData(blobs[4]))
	var notFound storagedriver.PathNotFoundError
	require.ErrorAs(t, err, &notFound, "a blob that does not match its digest must read as missing")

	// Push the damaged images again.
	for i := range layers {
		pushImage(t, d, fmt.Sprint("a/repo", i), "1", layers[i])
	}
	r, err = d.fsck(ctx, opt)
	require.NoError(t, err)
	require.Empty(t, r.Findings)
}

// A client may have deleted a layer because it holds a secret.
func TestRepairRestoresNoDeletedLink(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, isDamaged := range []bool{false, true} {
		d := open(t, ellipticstest.Start(t, 1), "1")
		d.noTrash(t)
		manifest, blob := pushImage(t, d, "app", "1", []byte("a secret"))
		link := path.Join(distpath.Repositories, "app/_layers/sha256", blob.Encoded(), distpath.Link)
		require.NoError(t, d.Delete(t.Context(), link))
		if isDamaged {
			garbage := kv.Write{Data: [][]byte{[]byte("damaged")}, Timestamp: d.storage.Store().Now(), Flags: format.FlagsFile}
			require.NoError(t, d.storage.Store().Groups().Store.Write(t.Context(), 1, format.RecordKey(link), garbage))
		}
		r, err := d.fsck(t.Context(), Options{})
		require.NoError(t, err)
		require.Contains(t, lines(r), "missing layer app@"+manifest.String())
		_, err = d.GetContent(t.Context(), link)
		require.Error(t, err)
	}
}

// Distribution accepts some invalid manifests, which another push would not change.
func TestInvalidManifestNeedsANewBuild(t *testing.T) {
	t.Parallel()
	d := open(t, ellipticstest.Start(t, 1), "1")
	d.noTrash(t)
	invalid := fmt.Appendf(nil, `{"schemaVersion":2,"config":{"digest":%q,"size":2},"layers":[{"digest":%[1]q,"size":-1}]}`, digest.FromString("{}"))
	manifest := digest.FromBytes(invalid)
	put(t, d, blobData(manifest), invalid)
	link(t, d, path.Join(distpath.Repositories, "app/_manifests/revisions/sha256", manifest.Encoded(), "link"), manifest)
	r, err := d.fsck(t.Context(), Options{DryRun: true})
	require.NoError(t, err)
	require.Len(t, r.Findings, 1)
	require.Contains(t, r.Findings[0].Remedy, "rebuild the image")
}

func TestGraceIsNotTooShort(t *testing.T) {
	d := open(t, ellipticstest.Start(t, 1), "1")
	_, err := d.fsck(context.Background(), Options{Grace: time.Hour})
	require.ErrorContains(t, err, "at least 24h0m0s is needed")
}

// Scrub backfills a new group, which then takes part in quorums like any other group.
func TestScrubBackfillsNewGroup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	d := open(t, c, "1 2")
	d.noTrash(t)
	layer := bytes.Repeat([]byte("layer"), 100_000)
	for i := range 5 {
		pushImage(t, d, fmt.Sprint("repo", i), "1", append(layer, byte(i)))
	}
	three := open(t, c, "1 2 3")
	ctx := context.Background()
	r, err := three.scrub(ctx, Options{DryRun: true})
	require.NoError(t, err)
	require.NotZero(t, r.Left)
	r, err = three.scrub(ctx, Options{Parallel: 8})
	require.NoError(t, err)
	require.Zero(t, r.Left)
	require.NotZero(t, r.Repaired)
	r, err = three.scrub(ctx, Options{})
	require.NoError(t, err)
	require.Empty(t, r.Findings)

	c.Stop(0)
	c.Stop(1)
	alone := openNodes(t, c.Remotes()[2:], "3")
	r, err = alone.fsck(ctx, Options{Offline: true, Digests: true})
	require.NoError(t, err)
	require.Empty(t, r.Findings)
	got, err := alone.GetContent(ctx, blobData(digest.FromBytes(append(layer, 4))))
	require.NoError(t, err)
	require.Equal(t, append(layer, 4), got)
}

// If most nodes are still connecting when a run starts, the run waits for them, and does not report
// any node as unreachable.
func TestNodesAreAwaited(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 1, 2, 1, 2)
	open(t, c, "1 2").noTrash(t)
	for range 5 {
		d := open(t, c, "1 2")
		for _, run := range []func(context.Context, Options) (*Report, error){d.fsck, d.scrub} {
			r, err := run(t.Context(), Options{})
			require.NoError(t, err)
			require.Empty(t, r.Unreachable)
		}
	}
	c.Stop(3)
	r, err := open(t, c, "1 2").fsck(t.Context(), Options{})
	if err != nil { // the run needed data that only that node has
		require.ErrorContains(t, err, "unreachable")
	}
	require.Equal(t, []string{c.Remote(3)}, r.Unreachable)
}

func TestEveryGroupMustAnswer(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2)
	d := open(t, c, "1 2")
	pushImage(t, d, "repo", "1", []byte("layer"))
	c.Stop(1)
	require.Eventually(t, func() bool { return len(d.storage.UnreachableNodes(t.Context())) > 0 }, 10*time.Second, 5*time.Millisecond)
	_, err := d.scrub(context.Background(), Options{})
	require.ErrorContains(t, err, "group 2")
}

// An interrupted run resumes where it stopped, and keeps its findings.
func TestInterruptedRunResumes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, command := range []func(target, context.Context, Options) (*Report, error){target.fsck, target.scrub} {
		c := ellipticstest.Start(t, 1, 2)
		d := open(t, c, "1")
		for i := range 8 {
			pushImage(t, d, fmt.Sprint("repo", i), "1", fmt.Appendf(bytes.Repeat([]byte("x"), 70_000), "%d", i))
		}
		m, _ := pushImage(t, d, "a", "1", []byte("layer"))
		require.NoError(t, d.Delete(context.Background(), path.Dir(blobData(m))))
		d.noTrash(t)
		both := open(t, c, "1 2")
		opt := Options{Offline: true, State: filepath.Join(t.TempDir(), "state"), Parallel: 1, slices: 16, showAll: true}
		runs, repaired := 0, 0
		for {
			ctx, cancel := context.WithCancel(context.Background())
			steps := 0
			opt.Progress = func(Progress) {
				if steps++; steps > 30+20*runs {
					cancel()
				}
			}
			r, err := command(both, ctx, opt)
			cancel()
			runs++
			require.NotNil(t, r)
			require.GreaterOrEqual(t, r.Repaired, repaired, "an earlier run's findings got lost")
			repaired = r.Repaired
			if err == nil {
				require.True(t, r.Complete)
				break
			}
			require.ErrorContains(t, err, "run the same command again")
			require.FileExists(t, opt.State)
			require.Less(t, runs, 200)
		}
		require.Greater(t, runs, 1, "it was never interrupted")
		require.NoFileExists(t, opt.State)
		opt.Progress = nil
		r, err := both.scrub(context.Background(), opt)
		require.NoError(t, err)
		if r.Command == "scrub" && len(r.Findings) > 0 {
			r, err = both.scrub(context.Background(), opt)
			require.NoError(t, err)
			require.Empty(t, r.Findings)
		}
	}
}

func TestStateOfAnotherCommand(t *testing.T) {
	d := open(t, ellipticstest.Start(t, 1), "1")
	file := filetest.Temp(t, "state", `{"version":1,"command":"scrub"}`)
	_, err := d.fsck(context.Background(), Options{State: file})
	require.ErrorContains(t, err, "belongs to another command (scrub)")
	require.NoError(t, os.WriteFile(file, []byte(`{`), 0o600))
	_, err = d.scrub(context.Background(), Options{State: file})
	require.ErrorContains(t, err, "remove the file to start over")
}

func TestFindingsAreOneLine(t *testing.T) {
	f := check.Finding{Problem: "missing chunk", Path: "/a", Key: "chunk:1:2", Groups: []uint32{3}, Remedy: "scrub restores it"}
	require.Equal(t, "missing chunk /a chunk:1:2 in group [3]: scrub restores it", f.String())
	f.Repaired = true
	require.Equal(t, "missing chunk /a chunk:1:2 in group [3]: repaired", f.String())
}
