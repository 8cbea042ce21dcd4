package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

// newRecoveringSite returns a site whose configuration names a bucket and sets bucket.restore, so
// that an empty registry restores itself when it starts.
func newRecoveringSite(t *testing.T, fake *s3test.Server) *clitest.Site {
	site := clitest.NewBucketSite(t, fake)
	site.Configure("bucket: {", "bucket: {restore: true, ")
	return site
}

// newOvertakingSite is like newRecoveringSite, but does not wait for an answer from the bucket's
// owner.
func newOvertakingSite(t *testing.T, fake *s3test.Server) *clitest.Site {
	site := newRecoveringSite(t, fake)
	site.Configure("bucket: {", "bucket: {askowner: false, ")
	return site
}

func TestEmptyRegistryWaitsForItsBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	app := old.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	old.Run(0, "token create --for robot:ci --actions pull")
	old.Run(0, "bucket sync")
	old.Stop()

	fake.Refuse(http.StatusForbidden, "AccessDenied")
	require.NoError(t, old.Start(), "a registry with data does not wait")
	old.Stop()
	refusing, recovering, unused := clitest.NewBucketSite(t, fake), newRecoveringSite(t, fake), newRecoveringSite(t, fake)
	unused.Configure("/production", "/staging")
	// One bucket does not answer at all, and the others deny the access.
	silence := make(chan struct{})
	endSilence := sync.OnceFunc(func() { close(silence) })
	defer endSilence()
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.RawQuery, "staging") {
			<-silence
		}
		w.WriteHeader(http.StatusForbidden)
		return true
	})
	var clients []*clitest.Site
	var results []<-chan error
	for _, site := range []*clitest.Site{refusing, recovering, unused} {
		client, result := site.StartInBackground()
		clients, results = append(clients, client), append(results, result)
	}
	for _, client := range clients {
		for _, path := range []string{"/readyz", "/v2/shop/app/manifests/1.0"} {
			body := client.API().Expect(http.StatusServiceUnavailable, "GET", path, nil).Text()
			require.Contains(t, body, "waits for its bucket")
			require.NotContains(t, body, "s3://", "the client has not logged in")
		}
	}

	status := clitest.RunProgram(t, nil, "status", "--data", filepath.Join(refusing.Dir, "data"))
	require.Regexp(t, `registry-unavailable .* waits for its bucket, which is unavailable: .*s3://`, status.Out, status.ErrOut)

	fake.Intercept(nil)
	endSilence()
	require.ErrorContains(t, <-results[0], "already holds a backup")
	require.NoError(t, <-results[1])
	recovering.Await("/readyz")
	recovering.RequireImage("shop/app:1.0", app, "the app")
	require.Contains(t, recovering.Run(0, "token list"), "robot:ci")
	require.NoError(t, <-results[2])
	unused.AwaitPushStatus(http.StatusAccepted)
}

// A registry that was started with a mistyped bucket prefix begins a new backup there, and stays
// empty. After the prefix is corrected, the registry asks for empty storage, and then restores
// itself.
func TestEmptyRegistryWithCorrectedPrefix(t *testing.T) {
	t.Parallel()
	fake, app := newBackup(t)
	site := newRecoveringSite(t, fake)
	site.Configure("/production", "/prod")
	site.Serve()
	site.Stop()
	site.Configure("/prod", "/production")
	require.ErrorContains(t, site.Start(), "start again with empty storage")
	require.NoError(t, os.RemoveAll(filepath.Join(site.Dir, "data")))
	site.Serve()
	site.RequireImage("shop/app:1.0", app, "the app")
}

func TestRecoveryReportsWhatIsMissing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	p := old.Serve()
	first := p.Image("shop/app", "1.0", "anna", "the first app", nil)
	old.Run(0, "bucket sync")
	// The registry crashes after its snapshot, but before the upload of the new layer.
	clitest.RefuseIf(fake, http.StatusForbidden, func(r *http.Request) bool { return clitest.IsBlobRequest(r, http.MethodPut) })
	pushLast := func() {
		p.Image("shop/app", "1.0", "anna", "the second app", nil)
		for n := range 22 { // more than the status lists
			p.Image("shop/web", fmt.Sprint(n), "anna", fmt.Sprint("build ", n), nil)
		}
	}
	pushLast()
	old.Run(cli.StatusIncomplete, "bucket sync")
	old.Stop()

	downloads := make(chan struct{})
	allowDownloads := sync.OnceFunc(func() { close(downloads) })
	defer allowDownloads()
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if clitest.IsBlobRequest(r, http.MethodGet) {
			<-downloads
		}
		return false
	})
	site := newOvertakingSite(t, fake)
	p = site.Serve() // It downloads no blob.
	status := problemtest.Registry{URL: site.Base}
	status.Rehearse(t, "recovery-blobs-returning", func(problem.Problem) { allowDownloads() })
	fake.Refuse(http.StatusForbidden, "AccessDenied")
	site.RequireImage("shop/app:1.0", first, "the first app")
	fake.Intercept(nil)

	out := site.Run(0, "bucket sync")
	require.Contains(t, out, "the log of that start lists 3 more")
	require.Regexp(t, `shop/app:1.0@\S+ the bucket lacks some of its blobs, so the tag goes back to `+first.Digest, out)
	status.Rehearse(t, "recovery-incomplete", func(found problem.Problem) {
		require.Contains(t, found.Cause, "shop/app:1.0")
		pushLast()
	})
}

func TestThrottledRecoveryFinishes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 1)
	s.Stop()
	const refusals = 7 // more than the attempts of an ordinary request
	var requests atomic.Int32
	clitest.RefuseIf(s.Fake, http.StatusTooManyRequests, func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, "/indexes/") && requests.Add(1) <= refusals
	})
	s.Site = newRecoveringSite(t, s.Fake)
	require.NoError(t, s.Start())
	s.Await("/readyz")
	require.NoError(t, s.Pull(0))
	require.Greater(t, int(requests.Load()), refusals)
}

// If the original registry writes a newer snapshot during a recovery, the recovery erases what it
// has loaded and starts again. A tag that was deleted in the meantime therefore does not come back.
func TestRecoveryLoadsAgain(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	p := old.Serve()
	app := p.Image("shop/app", "1.0", "anna", "the app", nil)
	p.Image("shop/old", "1.0", "anna", "the old app", nil)
	old.Run(0, "bucket sync")

	paused, resumed := make(chan struct{}), make(chan struct{})
	resume := sync.OnceFunc(func() { close(resumed) })
	defer resume()
	var hasPaused atomic.Bool
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/indexes/") && !hasPaused.Swap(true) {
			close(paused)
			<-resumed
		}
		return false
	})
	site := newOvertakingSite(t, fake)
	_, started := site.StartInBackground()
	select {
	case <-paused:
	case err := <-started:
		require.Fail(t, "the start ended without reading the catalog", "%v", err)
	}
	require.NoError(t, imagestest.DeleteTag(t.Context(), p.Store, "shop/old", "1.0", "anna"))
	old.Run(0, "bucket sync")
	resume()
	require.NoError(t, <-started)
	site.Await("/readyz")
	site.RequireImage("shop/app:1.0", app, "the app")
	site.API().Expect(http.StatusNotFound, "GET", "/v2/shop/old/manifests/1.0", nil)
	require.Contains(t, old.Run(cli.StatusIncomplete, "bucket sync"), "another one has claimed its bucket")
	site.Run(0, "bucket sync")
	site.Run(0, "fsck --digests")
}

func TestRecoveryLeavesLostBlobsToTheOperator(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	p := old.Serve()
	p.Image("shop/lost", "1.0", "anna", "the lost layer", nil)
	old.Run(0, "bucket sync")
	app := p.Image("shop/app", "1.0", "anna", "the app", nil)
	old.Run(0, "bucket sync")
	old.Stop()
	clitest.DeleteBlobObjects(t, fake.Client(t), "the lost layer")

	site := newRecoveringSite(t, fake)
	require.ErrorContains(t, site.Start(), `run "restore s3://images/production --claim --tokens" on this or any empty data directory`)
	require.Contains(t, clitest.NewBucketSite(t, fake).Run(cli.StatusProblems, "restore s3://images/production --claim --tokens"), "shop/lost")
	site.Serve()
	site.RequireImage("shop/app:1.0", app, "the app")
}

func TestReadOnlyRecoveryNeverWrites(t *testing.T) {
	t.Parallel()
	fake, app := newBackup(t)
	var writes atomic.Int64
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			writes.Add(1)
		}
		return false
	})
	site := newRecoveringSite(t, fake)
	site.Configure("storage: {", "storage: {maintenance: {readonly: {enabled: true}}, ")
	require.NoError(t, site.Start())
	site.RequireImage("shop/app:1.0", app, "the app")
	var status bucket.Status
	site.JSON(cli.StatusProblems, "bucket status", &status)
	require.Equal(t, bucket.StateDrill, status.State)
	site.Stop()
	require.Zero(t, writes.Load())
}

// An empty cluster refuses to form if its bucket already holds a backup. Its data directories thus
// stay usable for both remedies: setting bucket.restore, and running "restore".
func TestEmptyClusterOnUsedBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, app := newBackup(t)
	secret := filetest.Temp(t, "secret", peers.NewSecret())
	newMember := func() *clitest.Site {
		site := clitest.NewBucketSite(t, fake)
		site.Configure("sync: none", fmt.Sprintf("secret: %q, cluster: %q, clusterlisten: %[2]q", secret, porttest.Address(t)))
		return site
	}
	for _, remedy := range []func(*clitest.Site){
		func(site *clitest.Site) { site.Configure("bucket: {", "bucket: {restore: true, ") },
		func(site *clitest.Site) { site.Run(0, "restore s3://images/production --claim --tokens") },
	} {
		site := newMember()
		require.ErrorContains(t, site.Start(), "add --restore (bucket.restore), or run")
		remedy(site)
		require.NoError(t, site.Start())
		site.RequireImage("shop/app:1.0", app, "the app")
		site.Stop()
	}

	// Once a cluster has formed without the bucket, it can no longer be restored from the bucket.
	site := newMember()
	site.Configure("bucket: {", "#bucket: {")
	require.NoError(t, site.Start())
	site.Stop()
	site.Configure("#bucket: {", "bucket: {restore: true, ")
	require.ErrorContains(t, site.Start(), "empty the data directories of all machines")
	require.NoError(t, os.RemoveAll(filepath.Join(site.Dir, "data")))
	require.NoError(t, site.Start())
	site.RequireImage("shop/app:1.0", app, "the app")
}

func TestRecoveryAfterCrashIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	old.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	old.Run(0, "bucket sync")
	fake.Refuse(http.StatusForbidden, "AccessDenied") // The bucket sees no orderly stop.
	old.Stop()
	fake.Intercept(nil)

	site := newOvertakingSite(t, fake)
	site.Serve()
	var status bucket.Status
	site.JSON(0, "bucket sync", &status)
	notice := problemtest.Registry{URL: site.Base}.Await(t, "recovery-after-crash")
	require.Contains(t, notice.Cause, status.Recovery.Taken.UTC().Format(time.RFC3339))
	site.Stop()

	next := newRecoveringSite(t, fake)
	next.Serve()
	next.Run(0, "bucket sync")
	require.NotContains(t, fmt.Sprint(problemtest.Registry{URL: next.Base}.Status(t)), notice.Code)
}

func TestArchivedBackupIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	layer := strings.Repeat("large", 1<<16)
	site.Serve().Image("shop/app", "1.0", "anna", layer, nil)
	site.Run(0, "bucket sync")
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !clitest.IsBlobRequest(r, http.MethodGet) {
			return false
		}
		http.Error(w, "<Error><Code>InvalidObjectState</Code></Error>", http.StatusForbidden)
		return true
	})
	problemtest.Registry{URL: site.Base}.Rehearse(t, "backup-archived", func(problem.Problem) {
		site.Run(0, "bucket sync")
		fake.Intercept(nil)
	})
	require.Len(t, clitest.BlobObjects(t, fake.Client(t), layer), 1, "the layer is not uploaded again")
}
