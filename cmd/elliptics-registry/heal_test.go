package main

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// healingSite is a running registry whose images app:0, app:1, and so on are backed up. The layers
// with an even number are small enough to be stored inside their records.
type healingSite struct {
	*bucketSite
	fake   *s3test.Server
	layers []string
}

func newHealingSite(t *testing.T, layers int) *healingSite {
	s := &healingSite{fake: s3test.NewServer(t)}
	s.bucketSite = newBucketSite(t, s.fake)
	s.serve()
	for i := range layers {
		s.layers = append(s.layers, string(imagestest.Random(3000+i%2*200_000, uint64(i))))
		s.api().Push("app", registrytest.Image(s.layers[i]), fmt.Sprint(i))
	}
	s.run(0, "bucket sync")
	return s
}

// damage changes a byte at the start, in the middle, or near the end of the first n layers.
func (s *healingSite) damage(n int) {
	s.stop()
	for i, layer := range s.layers[:n] {
		damageLayer(s.t, filepath.Join(s.dir, "data"), layer[i%3*(len(layer)-1000)/2:])
	}
	s.serve()
}

func (s *healingSite) pull(i int) error {
	return s.api().TryPull("app", fmt.Sprint(i), registrytest.Image(s.layers[i]))
}

func (s *healingSite) requireHealed() {
	s.t.Helper()
	for i := range s.layers {
		require.NoError(s.t, s.pull(i))
	}
	s.run(0, "scrub")
	s.run(0, "fsck --digests")
	status := problemtest.Registry{URL: s.base}
	status.AwaitHealthy(s.t)
	status.Await(s.t, "storage-healed")
}

func TestDiskAndBucketRepairEachOther(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 40)
	s.damage(20)
	s.run(0, "bucket sync")
	client := s.fake.Client(t)
	for _, layer := range s.layers[20:] {
		deleteBlobObjects(t, client, layer)
	}
	require.Contains(t, s.run(cli.StatusProblems, "scrub --dry-run"), "the bucket has a copy")
	require.NotContains(t, s.run(0, "scrub"), "push")

	s.fake.Advance(25 * time.Hour) // The next snapshot starts the daily cleanup.
	s.api().Push("app", registrytest.Image("the next day"))
	require.Eventually(t, func() bool { // The status would start the refill too, so do not ask for it.
		objects, _ := layout.New(client).ObjectsOf(t.Context(), digest.FromString(s.layers[20]))
		return len(objects) > 0
	}, waitTimeout, 100*time.Millisecond)
	status := problemtest.Registry{URL: s.base}
	status.Await(t, "backup-refilled")
	s.requireHealed()
	newBucketSite(t, s.fake).run(0, "restore s3://images/production --drill")

	// The next refill waits for an hour.
	deleteBlobObjects(t, client, s.layers[0])
	status.Rehearse(t, "backup-needs-attention", func(problem.Problem) {
		time.Sleep(3 * time.Second)
		require.Contains(t, s.run(cli.StatusProblems, "bucket status"), "objects have disappeared")
		s.run(0, "bucket sync")
	})
}

// No client pulls the damaged layer.
func TestCompactionReportsDamage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 2)
	s.stop()
	damageLayer(t, filepath.Join(s.dir, "data"), s.layers[1][100_000:])
	s.serve()
	s.fake.Refuse(http.StatusForbidden, "AccessDenied")
	for _, filler := range []byte("ab") { // leaves garbage in the file
		require.NoError(t, s.storage.Store().Save(t.Context(), "memory:filler", bytes.Repeat([]byte{filler}, 50_000)))
	}
	require.NoError(t, s.storage.Compact(t.Context()))
	status := problemtest.Registry{URL: s.base}
	status.Rehearse(t, "storage-files-damaged", func(problem.Problem) {
		status.Rehearse(t, "storage-content-lost", func(p problem.Problem) {
			require.Contains(t, p.Cause, "app:1.")
			s.fake.Intercept(nil)
		})
		status.Await(t, "storage-healed")
		require.NoError(t, s.storage.Compact(t.Context()))
	})
	require.NoError(t, s.pull(1))
}

func TestStatusNamesDamagedList(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 1)
	servertest.DamageList(t, s.storage.Store(), "tags:app")
	s.api().Status(http.MethodGet, "/v2/app/tags/list")
	problemtest.Registry{URL: s.base}.Rehearse(t, "storage-damaged", func(p problem.Problem) {
		require.Contains(t, p.Cause, `"tags:app", so the repository's tags cannot be listed`)
		s.run(0, "repair")
	})
}

func TestFsckHeals(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 6)
	s.damage(6)
	s.stop()
	s.run(cli.StatusProblems, "fsck --digests --offline")
	require.NotContains(t, s.run(0, "fsck --digests --offline --repair"), "push")
	s.serve()
	s.requireHealed()
}

func TestPullHealsOnceTheBucketIsBack(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 2)
	s.damage(2)
	s.fake.Refuse(http.StatusForbidden, "AccessDenied")
	require.Error(t, s.pull(0))
	require.Error(t, s.pull(1))
	s.stop()
	s.serve()
	problemtest.Registry{URL: s.base}.Rehearse(t, "storage-content-lost", func(problem.Problem) { s.fake.Intercept(nil) })
	s.run(0, "bucket sync")
	s.requireHealed()
}

func TestRepairsDuringAnOutageAdviseNoDeletion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 2)
	s.damage(2)
	s.stop()
	for _, refused := range []string{"/", "/blobs/"} { // all requests, or only the downloads
		refuseIf(s.fake, http.StatusForbidden, func(r *http.Request) bool { return strings.Contains(r.URL.Path, refused) })
		for _, command := range []string{"scrub", "fsck --digests --offline --repair"} {
			out := s.run(cli.StatusProblems, command)
			require.Contains(t, out, "the bucket may have an intact copy")
			require.NotContains(t, out, "delete")
		}
	}
	s.fake.Intercept(nil)
	s.run(0, "fsck --digests --offline --repair")
	s.serve()
	s.requireHealed()
}

func TestDamagedObjectIsReplacedAfterAPush(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 2)
	b := s.fake.Client(t)
	for _, layer := range s.layers {
		require.NoError(t, b.Put(t.Context(), blobObjects(t, b, layer)[0].Key, make([]byte, len(layer))))
	}
	s.damage(2)
	require.Contains(t, s.run(cli.StatusProblems, "fsck --digests --repair"), "cannot use the copy")
	s.run(cli.StatusProblems, "bucket sync")
	for i, layer := range s.layers {
		require.Len(t, blobObjects(t, b, layer), 1, "nothing is deleted before the upload")
		s.api().Push("app", registrytest.Image(layer), fmt.Sprint(i))
	}
	s.run(0, "bucket sync")
	newBucketSite(t, s.fake).run(0, "restore s3://images/production --drill")
}

func TestLostLayerIsNotCalledRefilled(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	s.serve()
	s.run(0, "bucket sync")
	deleteBlobObjects(t, s.fake.Client(t), s.layers[0])
	problemtest.Registry{URL: s.base}.Await(t, "backup-layers-lost")
	store := servertest.Images(t, s.storage)
	require.Eventually(t, func() bool {
		repairs, err := state.RepairsRecord.Load(t.Context(), store)
		return err == nil && repairs.Value.Missing == ""
	}, waitTimeout, 100*time.Millisecond)
	repairs, err := state.RepairsRecord.Load(t.Context(), store)
	require.NoError(t, err)
	require.Zero(t, repairs.Value.Refilled)
}

func TestHealingRevivesNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 2)
	store := servertest.Images(t, s.storage)
	ctx, layer := t.Context(), s.layers[1]
	d := digest.FromString(layer)
	before, err := store.BlobRecord(ctx, d)
	require.NoError(t, err)
	require.ErrorIs(t, store.Heal(ctx, d, before, strings.NewReader(layer[1:])), images.ErrDigestMismatch)
	require.NoError(t, s.pull(1))

	s.run(0, "purge --yes app@"+string(registrytest.Image(layer).Digest))
	purged, err := store.BlobRecord(ctx, d)
	require.NoError(t, err)
	unreadable := &format.Record{State: format.StateQuarantined, Name: before.Name}
	for _, rec := range []*format.Record{before, purged, unreadable, nil} {
		require.ErrorIs(t, store.Heal(ctx, d, rec, strings.NewReader(layer)), images.ErrBlobUnknown)
	}
}
