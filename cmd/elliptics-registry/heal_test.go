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

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestDiskAndBucketRepairEachOther(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 40)
	s.Damage(20)
	s.Run(0, "bucket sync")
	client := s.Fake.Client(t)
	for _, layer := range s.Layers[20:] {
		clitest.DeleteBlobObjects(t, client, layer)
	}
	require.Contains(t, s.Run(cli.StatusProblems, "scrub --dry-run"), "the bucket has a copy")
	require.NotContains(t, s.Run(0, "scrub"), "push")

	s.Fake.Advance(25 * time.Hour) // The next snapshot starts the daily cleanup.
	s.API().Push("app", registrytest.Image("the next day"))
	require.Eventually(t, func() bool { // The status would start the refill too, so do not ask for it.
		objects, _ := layout.New(client).ObjectsOf(t.Context(), digest.FromString(s.Layers[20]))
		return len(objects) > 0
	}, clitest.WaitTimeout, 100*time.Millisecond)
	status := problemtest.Registry{URL: s.Base}
	status.Await(t, "backup-refilled")
	s.RequireHealed()
	clitest.NewBucketSite(t, s.Fake).Run(0, "restore s3://images/production --drill")

	// The next refill waits for an hour.
	clitest.DeleteBlobObjects(t, client, s.Layers[0])
	status.Rehearse(t, "backup-needs-attention", func(problem.Problem) {
		time.Sleep(3 * time.Second)
		require.Contains(t, s.Run(cli.StatusProblems, "bucket status"), "objects have disappeared")
		s.Run(0, "bucket sync")
	})
}

// No client pulls the damaged layer.
func TestCompactionReportsDamage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 2)
	s.Stop()
	clitest.DamageLayer(t, filepath.Join(s.Dir, "data"), s.Layers[1][100_000:])
	s.Serve()
	s.Fake.Refuse(http.StatusForbidden, "AccessDenied")
	for _, filler := range []byte("ab") { // leaves garbage in the file
		require.NoError(t, s.Storage.Store().Save(t.Context(), "memory:filler", bytes.Repeat([]byte{filler}, 50_000)))
	}
	require.NoError(t, s.Storage.Compact(t.Context()))
	status := problemtest.Registry{URL: s.Base}
	status.Rehearse(t, "storage-files-damaged", func(problem.Problem) {
		status.Rehearse(t, "storage-content-lost", func(p problem.Problem) {
			require.Contains(t, p.Cause, "app:1.")
			s.Fake.Intercept(nil)
		})
		status.Await(t, "storage-healed")
		require.NoError(t, s.Storage.Compact(t.Context()))
	})
	require.NoError(t, s.Pull(1))
}

func TestStatusNamesDamagedList(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 1)
	servertest.DamageList(t, s.Storage.Store(), "tags:app")
	s.API().Status(http.MethodGet, "/v2/app/tags/list")
	problemtest.Registry{URL: s.Base}.Rehearse(t, "storage-damaged", func(p problem.Problem) {
		require.Contains(t, p.Cause, `"tags:app", so the repository's tags cannot be listed`)
		s.Run(0, "repair")
	})
}

func TestFsckHeals(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 6)
	s.Damage(6)
	s.Stop()
	s.Run(cli.StatusProblems, "fsck --digests --offline")
	require.NotContains(t, s.Run(0, "fsck --digests --offline --repair"), "push")
	s.Serve()
	s.RequireHealed()
}

func TestPullHealsOnceTheBucketIsBack(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 2)
	s.Damage(2)
	s.Fake.Refuse(http.StatusForbidden, "AccessDenied")
	require.Error(t, s.Pull(0))
	require.Error(t, s.Pull(1))
	s.Stop()
	s.Serve()
	problemtest.Registry{URL: s.Base}.Rehearse(t, "storage-content-lost", func(problem.Problem) { s.Fake.Intercept(nil) })
	s.Run(0, "bucket sync")
	s.RequireHealed()
}

func TestRepairsDuringAnOutageAdviseNoDeletion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 2)
	s.Damage(2)
	s.Stop()
	for _, refused := range []string{"/", "/blobs/"} { // all requests, or only the downloads
		clitest.RefuseIf(s.Fake, http.StatusForbidden, func(r *http.Request) bool { return strings.Contains(r.URL.Path, refused) })
		for _, command := range []string{"scrub", "fsck --digests --offline --repair"} {
			out := s.Run(cli.StatusProblems, command)
			require.Contains(t, out, "the bucket may have an intact copy")
			require.NotContains(t, out, "delete")
		}
	}
	s.Fake.Intercept(nil)
	s.Run(0, "fsck --digests --offline --repair")
	s.Serve()
	s.RequireHealed()
}

func TestDamagedObjectIsReplacedAfterAPush(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 2)
	b := s.Fake.Client(t)
	for _, layer := range s.Layers {
		require.NoError(t, b.Put(t.Context(), clitest.BlobObjects(t, b, layer)[0].Key, make([]byte, len(layer))))
	}
	s.Damage(2)
	require.Contains(t, s.Run(cli.StatusProblems, "fsck --digests --repair"), "cannot use the copy")
	s.Run(cli.StatusProblems, "bucket sync")
	for i, layer := range s.Layers {
		require.Len(t, clitest.BlobObjects(t, b, layer), 1, "nothing is deleted before the upload")
		s.API().Push("app", registrytest.Image(layer), fmt.Sprint(i))
	}
	s.Run(0, "bucket sync")
	clitest.NewBucketSite(t, s.Fake).Run(0, "restore s3://images/production --drill")
}

func TestLostLayerIsNotCalledRefilled(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	s.Serve()
	s.Run(0, "bucket sync")
	clitest.DeleteBlobObjects(t, s.Fake.Client(t), s.Layers[0])
	problemtest.Registry{URL: s.Base}.Await(t, "backup-layers-lost")
	store := servertest.Images(t, s.Storage)
	require.Eventually(t, func() bool {
		repairs, err := state.RepairsRecord.Load(t.Context(), store)
		return err == nil && repairs.Value.Missing == ""
	}, clitest.WaitTimeout, 100*time.Millisecond)
	repairs, err := state.RepairsRecord.Load(t.Context(), store)
	require.NoError(t, err)
	require.Zero(t, repairs.Value.Refilled)
}

func TestHealingRevivesNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 2)
	store := servertest.Images(t, s.Storage)
	ctx, layer := t.Context(), s.Layers[1]
	d := digest.FromString(layer)
	before, err := store.BlobRecord(ctx, d)
	require.NoError(t, err)
	require.ErrorIs(t, store.Heal(ctx, d, before, strings.NewReader(layer[1:])), images.ErrDigestMismatch)
	require.NoError(t, s.Pull(1))

	s.Run(0, "purge --yes app@"+string(registrytest.Image(layer).Digest))
	purged, err := store.BlobRecord(ctx, d)
	require.NoError(t, err)
	unreadable := &format.Record{State: format.StateQuarantined, Name: before.Name}
	for _, rec := range []*format.Record{before, purged, unreadable, nil} {
		require.ErrorIs(t, store.Heal(ctx, d, rec, strings.NewReader(layer)), images.ErrBlobUnknown)
	}
}
