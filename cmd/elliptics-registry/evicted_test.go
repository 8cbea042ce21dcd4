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
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

const (
	evictedLayers    = 4
	evictedLayerSize = evict.MaxResident + 1
	evictedBytes     = evictedLayers * evictedLayerSize
)

// evictedSite is a stopped registry whose images shop/app:0, shop/app:1, and so on each have an
// evicted layer.
type evictedSite struct {
	*bucketSite
	fake      *s3test.Server
	config    string
	layers    []string
	manifests []v1.Descriptor
	restored  string // the output of the restore
}

func newEvictedSite(t *testing.T) *evictedSite {
	s := &evictedSite{fake: s3test.NewServer(t)}
	original := newBucketSite(t, s.fake)
	p := original.serve()
	for i := range evictedLayers {
		s.layers = append(s.layers, string(imagestest.Random(evictedLayerSize, uint64(i))))
		s.manifests = append(s.manifests, p.image("shop/app", fmt.Sprint(i), "anna", s.layers[i], nil))
	}
	original.run(0, "bucket sync")
	original.stop()

	s.bucketSite = newBucketSite(t, s.fake)
	s.configure("bucket: {", "bucket: {local: 16MiB, ")
	s.config = filetest.Read(t, s.file())
	s.restored = s.run(0, "restore s3://images/production --claim")
	return s
}

// check runs fsck or scrub, and returns its counts of evicted blobs.
func (s *evictedSite) check(status int, args string) fsck.Evicted {
	s.t.Helper()
	var report fsck.Report
	s.json(status, args, &report)
	require.Len(s.t, report.Findings, report.Evicted.Lost, args)
	return report.Evicted
}

func (s *evictedSite) objectKey(layer int) string {
	objects := blobObjects(s.t, s.fake.Client(s.t), s.layers[layer])
	require.Len(s.t, objects, 1)
	return objects[0].Key
}

func TestToolsWithoutTheirBucketKeepEvictedBlobs(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	s.run(0, "rm shop/app@"+string(s.manifests[0].Digest))
	other := s3test.NewServer(t)
	require.NoError(t, layout.New(other.Client(t)).SetID(t.Context(), "abc"))
	for _, fault := range []struct {
		config, refusal, cause string
	}{
		{config: regexp.MustCompile("bucket: .*").ReplaceAllString(s.config, ""), cause: "has no bucket"},
		{config: strings.Replace(s.config, "/credentials", "/missing", 1), cause: "/missing"},
		{config: strings.Replace(s.config, "/production", "/empty", 1), cause: "not the registry's bucket"},
		{config: strings.Replace(s.config, s.fake.Options.Endpoint, other.Options.Endpoint, 1), cause: "not the registry's bucket"},
		{config: s.config, refusal: "NoSuchKey", cause: "not the registry's bucket"},
		{config: s.config, refusal: "NoSuchBucket", cause: `has no bucket "images"`},
	} {
		s.write("registry.yml", fault.config)
		if fault.refusal != "" {
			s.fake.Refuse(http.StatusNotFound, fault.refusal)
		}
		for _, args := range []string{"fsck", "fsck --repair --offline --digests --download"} {
			e := s.check(cli.StatusIncomplete, args)
			require.Contains(t, e.Error, fault.cause)
			require.Equal(t, fsck.Evicted{Blobs: evictedLayers, Bytes: evictedBytes, Unchecked: evictedLayers, Error: e.Error}, e)
		}
		require.Contains(t, s.run(cli.StatusIncomplete, "fsck"), "4 blobs: not checked\nnothing found on the disk\n")
		require.Contains(t, s.run(0, "scrub --accept-loss"), `4 blobs: not checked; "fsck --download"`)
		// Skip the export if the bucket is missing, because the export would treat that as an
		// outage and wait for half a minute.
		if fault.refusal != "NoSuchBucket" {
			require.Contains(t, s.run(cli.StatusIncomplete, "export "+filepath.Join(t.TempDir(), "all.tar")), fault.cause)
		}
		for _, args := range []string{"garbage-collect", "fsck --rewrite-future", "merge", "du"} {
			s.run(0, args)
		}
	}
	s.fake.Intercept(nil)
	s.serve()
	require.Eventually(t, func() bool { // The registry must first compare the evicted blobs with the bucket.
		return runIn(t, s.dir, "undelete", "shop/app:0").status == 0
	}, waitTimeout, 200*time.Millisecond)
	s.run(0, "garbage-collect --now")
	require.Equal(t, evictedLayers, s.check(0, "fsck --download").Verified)
	for i, layer := range s.layers {
		s.requireImage(fmt.Sprint("shop/app:", i), s.manifests[i], layer)
	}
}

// "fsck" quarantines no evicted blob if the bucket lists the blobs but their downloads fail.
func TestFsckQuarantinesNothingIfDownloadsFail(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	s.fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		isBlob := strings.Contains(r.URL.Path, "/blobs/")
		if isBlob {
			http.NotFound(w, r) // as a proxy would
		}
		return isBlob
	})
	require.Equal(t, evictedLayers, s.check(cli.StatusIncomplete, "fsck --repair --download").Unchecked)
	s.fake.Intercept(nil)
	require.Equal(t, evictedLayers, s.check(0, "fsck --download").Verified)
}

func TestToolsFindLostObjects(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	client, ctx := s.fake.Client(t), t.Context()
	require.NoError(t, client.Delete(ctx, s.objectKey(0)))
	require.NoError(t, client.Put(ctx, s.objectKey(1), []byte(s.layers[1][1:])))
	require.NoError(t, client.Put(ctx, s.objectKey(2), []byte(s.layers[3])))
	// The last layer is intact, but under a key that its record does not name.
	require.NoError(t, client.Delete(ctx, s.objectKey(3)))
	require.NoError(t, client.Put(ctx, layout.BlobKey(digest.FromString(s.layers[3]), "abc"), []byte(s.layers[3])))

	var writes atomic.Int32
	s.fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet {
			writes.Add(1)
		}
		return false
	})
	var exported export.ExportReport
	s.json(cli.StatusProblems, "export "+filepath.Join(t.TempDir(), "all.tar"), &exported)
	require.Equal(t, [2]int{3, 1}, [2]int{exported.ProblemCount, exported.EvictedBlobs})
	require.Equal(t, fsck.Evicted{Blobs: 4, Bytes: evictedBytes, Lost: 3, Verified: 1}, s.check(cli.StatusProblems, "fsck --download"))
	require.Equal(t, fsck.Evicted{Blobs: 4, Bytes: evictedBytes, Lost: 2, Listed: 2}, s.check(cli.StatusProblems, "fsck --digests"))
	require.Zero(t, writes.Load())

	require.Equal(t, 3, strings.Count(s.run(cli.StatusProblems, "fsck --repair --download"), "; quarantined"))
	require.Equal(t, 3, strings.Count(s.run(cli.StatusProblems, "fsck"), "whose content is lost"))
	p := s.serve()
	for i, layer := range s.layers[:3] {
		status := s.api().Status("HEAD", "/v2/shop/app/blobs/"+string(digest.FromString(layer)))
		require.Equal(t, http.StatusNotFound, status, "a client would skip the upload")
		p.image("shop/app", fmt.Sprint(i), "anna", layer, nil)
	}
	require.Equal(t, fsck.Evicted{Blobs: 1, Bytes: evictedLayerSize, Verified: 1}, s.check(0, "fsck --digests --download"))
}

func TestInterruptedFsckCountsEachEvictedBlobOnce(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	s := newEvictedSite(t)
	settings := servertest.Load(t, s.file())
	s.serve()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var downloads atomic.Int32
	s.fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "/blobs/") && downloads.Add(1) == evictedLayers {
			cancel()
		}
		return false
	})
	opt := fsck.Options{
		DryRun: true, Download: true, Parallel: 1, State: filepath.Join(t.TempDir(), "state"),
		Bucket: func(store *images.Store) (fsck.Bucket, error) { return attachBucket(settings, store) },
	}
	_, err := fsck.Fsck(ctx, s.storage, opt)
	require.ErrorContains(t, err, "interrupted")
	report, err := fsck.Fsck(t.Context(), s.storage, opt)
	require.NoError(t, err)
	require.Equal(t, fsck.Evicted{Blobs: evictedLayers, Bytes: evictedBytes, Verified: evictedLayers}, report.Evicted)
}

func TestToolsSayWhatIsEvicted(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	require.Regexp(t, `left 4 blobs, 4.0 MiB, only in the bucket; .* fsck --download --.*\n.*and bucket.local`, s.restored)
	var space imageadmin.SpaceReport
	s.json(0, "du", &space)
	require.Equal(t, &imageadmin.EvictedSpace{Blobs: evictedLayers, Bytes: evictedBytes}, space.Evicted)
	require.Greater(t, space.Total.Bytes, int64(evictedBytes))
	require.Regexp(t, `about 1\.\d KiB is on the disk, and 4\.0 MiB is only in the bucket`, s.run(0, "du"))
	require.Contains(t, s.run(0, "du shop"), "the whole registry has about 4.0 MiB")
	require.Contains(t, s.run(0, "fsck --digests"), "only in the bucket: 4 blobs, 4.0 MiB\n  4 blobs: only the size was checked")
	for verb, args := range map[string]string{"would copy": "--dry-run x", "copied": "--verify " + filepath.Join(t.TempDir(), "all")} {
		require.Contains(t, s.run(0, "export "+args), verb+" 5 blobs, 4.0 MiB\nof those, only in the bucket: 4 blobs, 4.0 MiB\n")
	}

	s.write("registry.yml", s.config+"policy: {quotas: [{name: a, prefix: shop, bytes: 8MiB}]}\n")
	s.serve()
	require.Contains(t, s.run(0, "du"), "4.0 MiB of 8.0 MiB")
	page := s.api().Do("GET", "/ui/space", nil).Text()
	require.Contains(t, page, fmt.Sprint(`"evicted": `, evictedBytes))

	purge := "purge --yes shop/app@" + string(s.manifests[0].Digest)
	key := s.objectKey(0)
	require.Regexp(t, "(?s)whose content is only in the bucket.*keeps its copies until its snapshots expire", s.run(0, purge))
	require.Equal(t, key, s.objectKey(0))
	require.Contains(t, s.run(0, purge+" --backups"), "deleted blob "+string(digest.FromString(s.layers[0])))

	var text strings.Builder
	require.NoError(t, printCluster(&text, &cluster.Status{EvictedBytes: evictedBytes}))
	require.Contains(t, text.String(), "About 4.0 MiB of layers are on no machine")
}

func TestRemovedBlobsNoLongerCountAsEvicted(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	requireEvicted := func(blobs int) {
		t.Helper()
		var space imageadmin.SpaceReport
		s.json(0, "du", &space)
		require.Equal(t, &imageadmin.EvictedSpace{Blobs: blobs, Bytes: int64(blobs) * evictedLayerSize}, space.Evicted)
	}
	s.run(0, "purge --yes shop/app@"+string(s.manifests[0].Digest))
	requireEvicted(evictedLayers - 1)
	s.run(0, "rm shop/app:1")
	s.run(0, "garbage-collect --now")
	requireEvicted(evictedLayers - 2)
}

func TestStatusShowsNoCountsWithoutAListing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	s.serve()
	require.Contains(t, s.run(0, "bucket sync"), "stored    5 blobs, 4.0 MiB\npending   0 blobs")
	s.fake.Refuse(http.StatusForbidden, "AccessDenied")
	s.run(cli.StatusIncomplete, "bucket sync")
	status := s.run(cli.StatusProblems, "bucket status")
	require.NotRegexp(t, "stored|pending", status)
	require.Contains(t, status, "evicted   4 blobs, 4.0 MiB")
}

func TestExportWaitsForTheEndOfAnOutage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newEvictedSite(t)
	s.configure("level: error", "level: warn")
	var downloads atomic.Int32
	// Answer with 403, because the S3 client would retry a 503 itself, which takes seconds.
	refuseIf(s.fake, http.StatusForbidden, func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, "/blobs/") && downloads.Add(1) <= evictedLayers
	})
	out := s.run(0, "export --verify "+filepath.Join(t.TempDir(), "all.tar"))
	require.Regexp(t, "(?s)only in the bucket: 4 blobs.*retrying.*the bucket is unavailable", out)
	require.Equal(t, 1, strings.Count(out, "retrying"))
}
