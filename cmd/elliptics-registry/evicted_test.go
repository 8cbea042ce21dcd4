package main

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clustercmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestToolsWithoutTheirBucketKeepEvictedBlobs(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	s.Run(0, "rm shop/app@"+string(s.Manifests[0].Digest))
	other := s3test.NewServer(t)
	require.NoError(t, layout.New(other.Client(t)).SetID(t.Context(), "abc"))
	for _, fault := range []struct {
		config, refusal, cause string
	}{
		{config: regexp.MustCompile("bucket: .*").ReplaceAllString(s.Config, ""), cause: "has no bucket"},
		{config: strings.Replace(s.Config, "/credentials", "/missing", 1), cause: "/missing"},
		{config: strings.Replace(s.Config, "/production", "/empty", 1), cause: "not the registry's bucket"},
		{config: strings.Replace(s.Config, s.Fake.Options.Endpoint, other.Options.Endpoint, 1), cause: "not the registry's bucket"},
		{config: s.Config, refusal: "NoSuchKey", cause: "not the registry's bucket"},
		{config: s.Config, refusal: "NoSuchBucket", cause: `has no bucket "images"`},
	} {
		s.Write("registry.yml", fault.config)
		if fault.refusal != "" {
			s.Fake.Refuse(http.StatusNotFound, fault.refusal)
		}
		for _, args := range []string{"fsck", "fsck --repair --offline --digests --download"} {
			e := s.Check(cli.StatusIncomplete, args)
			require.Contains(t, e.Error, fault.cause)
			require.Equal(t, fsck.Evicted{Blobs: clitest.EvictedLayers, Bytes: clitest.EvictedBytes, Unchecked: clitest.EvictedLayers, Error: e.Error}, e)
		}
		require.Contains(t, s.Run(cli.StatusIncomplete, "fsck"), "4 blobs: not checked\nnothing found on the disk\n")
		require.Contains(t, s.Run(0, "scrub --accept-loss"), `4 blobs: not checked; "fsck --download"`)
		// Skip the export if the bucket is missing, because the export would treat that as an
		// outage and wait for half a minute.
		if fault.refusal != "NoSuchBucket" {
			require.Contains(t, s.Run(cli.StatusIncomplete, "export "+filepath.Join(t.TempDir(), "all.tar")), fault.cause)
		}
		for _, args := range []string{"garbage-collect", "fsck --rewrite-future", "merge", "du"} {
			s.Run(0, args)
		}
	}
	s.Fake.Intercept(nil)
	s.Serve()
	require.Eventually(t, func() bool { // The registry must first compare the evicted blobs with the bucket.
		return clitest.RunIn(t, s.Dir, "undelete", "shop/app:0").Status == 0
	}, clitest.WaitTimeout, 200*time.Millisecond)
	s.Run(0, "garbage-collect --now")
	require.Equal(t, clitest.EvictedLayers, s.Check(0, "fsck --download").Verified)
	for i, layer := range s.Layers {
		s.RequireImage(fmt.Sprint("shop/app:", i), s.Manifests[i], layer)
	}
}

// "fsck" quarantines no evicted blob if the bucket lists the blobs but their downloads fail.
func TestFsckQuarantinesNothingIfDownloadsFail(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	s.Fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		isBlob := strings.Contains(r.URL.Path, "/blobs/")
		if isBlob {
			http.NotFound(w, r) // as a proxy would
		}
		return isBlob
	})
	require.Equal(t, clitest.EvictedLayers, s.Check(cli.StatusIncomplete, "fsck --repair --download").Unchecked)
	s.Fake.Intercept(nil)
	require.Equal(t, clitest.EvictedLayers, s.Check(0, "fsck --download").Verified)
}

func TestToolsFindLostObjects(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	client, ctx := s.Fake.Client(t), t.Context()
	require.NoError(t, client.Delete(ctx, s.ObjectKey(0)))
	require.NoError(t, client.Put(ctx, s.ObjectKey(1), []byte(s.Layers[1][1:])))
	require.NoError(t, client.Put(ctx, s.ObjectKey(2), []byte(s.Layers[3])))
	// The last layer is intact, but under a key that its record does not name.
	require.NoError(t, client.Delete(ctx, s.ObjectKey(3)))
	require.NoError(t, client.Put(ctx, layout.BlobKey(digest.FromString(s.Layers[3]), "abc"), []byte(s.Layers[3])))

	var writes atomic.Int32
	s.Fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet {
			writes.Add(1)
		}
		return false
	})
	var exported export.ExportReport
	s.JSON(cli.StatusProblems, "export "+filepath.Join(t.TempDir(), "all.tar"), &exported)
	require.Equal(t, [2]int{3, 1}, [2]int{exported.ProblemCount, exported.EvictedBlobs})
	require.Equal(t, fsck.Evicted{Blobs: 4, Bytes: clitest.EvictedBytes, Lost: 3, Verified: 1}, s.Check(cli.StatusProblems, "fsck --download"))
	require.Equal(t, fsck.Evicted{Blobs: 4, Bytes: clitest.EvictedBytes, Lost: 2, Listed: 2}, s.Check(cli.StatusProblems, "fsck --digests"))
	require.Zero(t, writes.Load())

	require.Equal(t, 3, strings.Count(s.Run(cli.StatusProblems, "fsck --repair --download"), "; quarantined"))
	require.Equal(t, 3, strings.Count(s.Run(cli.StatusProblems, "fsck"), "whose content is lost"))
	p := s.Serve()
	for i, layer := range s.Layers[:3] {
		status := s.API().Status("HEAD", "/v2/shop/app/blobs/"+string(digest.FromString(layer)))
		require.Equal(t, http.StatusNotFound, status, "a client would skip the upload")
		p.Image("shop/app", fmt.Sprint(i), "anna", layer, nil)
	}
	require.Equal(t, fsck.Evicted{Blobs: 1, Bytes: clitest.EvictedLayerSize, Verified: 1}, s.Check(0, "fsck --digests --download"))
}

func TestInterruptedFsckCountsEachEvictedBlobOnce(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	settings := servertest.Load(t, s.File())
	s.Serve()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var downloads atomic.Int32
	s.Fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "/blobs/") && downloads.Add(1) == clitest.EvictedLayers {
			cancel()
		}
		return false
	})
	opt := fsck.Options{
		DryRun: true, Download: true, Parallel: 1, State: filepath.Join(t.TempDir(), "state"),
		Bucket: func(store *images.Store) (fsck.Bucket, error) { return local.AttachBucket(settings, store) },
	}
	_, err := fsck.Fsck(ctx, s.Storage, opt)
	require.ErrorContains(t, err, "interrupted")
	report, err := fsck.Fsck(t.Context(), s.Storage, opt)
	require.NoError(t, err)
	require.Equal(t, fsck.Evicted{Blobs: clitest.EvictedLayers, Bytes: clitest.EvictedBytes, Verified: clitest.EvictedLayers}, report.Evicted)
}

func TestToolsSayWhatIsEvicted(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	require.Regexp(t, `left 4 blobs, 4.0 MiB, only in the bucket; .* fsck --download --.*\n.*and bucket.local`, s.Restored)
	var space imageadmin.SpaceReport
	s.JSON(0, "du", &space)
	require.Equal(t, &imageadmin.EvictedSpace{Blobs: clitest.EvictedLayers, Bytes: clitest.EvictedBytes}, space.Evicted)
	require.Greater(t, space.Total.Bytes, int64(clitest.EvictedBytes))
	require.Regexp(t, `about 1\.\d KiB is on the disk, and 4\.0 MiB is only in the bucket`, s.Run(0, "du"))
	require.Contains(t, s.Run(0, "du shop"), "the whole registry has about 4.0 MiB")
	require.Contains(t, s.Run(0, "fsck --digests"), "only in the bucket: 4 blobs, 4.0 MiB\n  4 blobs: only the size was checked")
	for verb, args := range map[string]string{"would copy": "--dry-run x", "copied": "--verify " + filepath.Join(t.TempDir(), "all")} {
		require.Contains(t, s.Run(0, "export "+args), verb+" 5 blobs, 4.0 MiB\nof those, only in the bucket: 4 blobs, 4.0 MiB\n")
	}

	s.Write("registry.yml", s.Config+"policy: {quotas: [{name: a, prefix: shop, bytes: 8MiB}]}\n")
	s.Serve()
	require.Contains(t, s.Run(0, "du"), "4.0 MiB of 8.0 MiB")
	page := s.API().Do("GET", "/ui/space", nil).Text()
	require.Contains(t, page, fmt.Sprint(`"evicted": `, clitest.EvictedBytes))

	purge := "purge --yes shop/app@" + string(s.Manifests[0].Digest)
	key := s.ObjectKey(0)
	require.Regexp(t, "(?s)whose content is only in the bucket.*keeps its copies until its snapshots expire", s.Run(0, purge))
	require.Equal(t, key, s.ObjectKey(0))
	require.Contains(t, s.Run(0, purge+" --backups"), "deleted blob "+string(digest.FromString(s.Layers[0])))

	var text strings.Builder
	require.NoError(t, clustercmd.PrintCluster(&text, &cluster.Status{EvictedBytes: clitest.EvictedBytes}))
	require.Contains(t, text.String(), "About 4.0 MiB of layers are on no machine")
}

func TestRemovedBlobsNoLongerCountAsEvicted(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	requireEvicted := func(blobs int) {
		t.Helper()
		var space imageadmin.SpaceReport
		s.JSON(0, "du", &space)
		require.Equal(t, &imageadmin.EvictedSpace{Blobs: blobs, Bytes: int64(blobs) * clitest.EvictedLayerSize}, space.Evicted)
	}
	s.Run(0, "purge --yes shop/app@"+string(s.Manifests[0].Digest))
	requireEvicted(clitest.EvictedLayers - 1)
	s.Run(0, "rm shop/app:1")
	s.Run(0, "garbage-collect --now")
	requireEvicted(clitest.EvictedLayers - 2)
}

func TestStatusShowsNoCountsWithoutAListing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	s.Serve()
	require.Contains(t, s.Run(0, "bucket sync"), "stored    5 blobs, 4.0 MiB\npending   0 blobs")
	s.Fake.Refuse(http.StatusForbidden, "AccessDenied")
	s.Run(cli.StatusIncomplete, "bucket sync")
	status := s.Run(cli.StatusProblems, "bucket status")
	require.NotRegexp(t, "stored|pending", status)
	require.Contains(t, status, "evicted   4 blobs, 4.0 MiB")
}

func TestExportWaitsForTheEndOfAnOutage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewEvictedSite(t)
	s.Configure("level: error", "level: warn")
	var downloads atomic.Int32
	// Answer with 403, because the S3 client would retry a 503 itself, which takes seconds.
	clitest.RefuseIf(s.Fake, http.StatusForbidden, func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, "/blobs/") && downloads.Add(1) <= clitest.EvictedLayers
	})
	out := s.Run(0, "export --verify "+filepath.Join(t.TempDir(), "all.tar"))
	require.Regexp(t, "(?s)only in the bucket: 4 blobs.*retrying.*the bucket is unavailable", out)
	require.Equal(t, 1, strings.Count(out, "retrying"))
}
