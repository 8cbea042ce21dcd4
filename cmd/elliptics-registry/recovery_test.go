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
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

// newRecoveringSite returns a site whose configuration names a bucket and sets bucket.restore, so
// that an empty registry restores itself when it starts.
func newRecoveringSite(t *testing.T, fake *s3test.Server) *bucketSite {
	site := newBucketSite(t, fake)
	site.configure("bucket: {", "bucket: {restore: true, ")
	return site
}

// configure changes the configuration as servertest.Edit does.
func (s *bucketSite) configure(old, replacement string) {
	servertest.Edit(s.t, s.file(), old, replacement)
}

// enableAudit adds an audit log to the configuration, and returns its path.
func (s *bucketSite) enableAudit() string {
	file := filepath.Join(s.dir, "audit.log")
	s.configure("log: {", "log: {audit: "+file+", ")
	return file
}

// startInBackground starts the registry, and waits only until it answers /livez. It returns a
// client for the registry, and a channel that receives the result of the start.
func (s *bucketSite) startInBackground() (client *bucketSite, result <-chan error) {
	address := porttest.Address(s.t)
	s.configure("127.0.0.1:0", address)
	started := make(chan error, 1)
	go func() { started <- s.start() }()
	client = &bucketSite{t: s.t, base: "http://" + address}
	client.await("/livez")
	return client, started
}

// await waits until a GET request for path succeeds. A registry that has waited for its bucket
// already answers requests, with status 503, between the end of start and Server.Run.
func (s *bucketSite) await(path string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		return s.api().Status("GET", path) == http.StatusOK
	}, waitTimeout, 10*time.Millisecond, path)
}

func isBlobRequest(r *http.Request, method string) bool {
	return r.Method == method && strings.Contains(r.URL.Path, "/blobs/")
}

func TestEmptyRegistryWaitsForItsBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newBucketSite(t, fake)
	app := old.serve().image("shop/app", "1.0", "anna", "the app", nil)
	old.run(0, "token create --for robot:ci")
	old.run(0, "bucket sync")
	old.stop()

	fake.Refuse(http.StatusForbidden, "AccessDenied")
	require.NoError(t, old.start(), "a registry with data does not wait")
	old.stop()
	refusing, recovering, unused := newBucketSite(t, fake), newRecoveringSite(t, fake), newRecoveringSite(t, fake)
	unused.configure("/production", "/staging")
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
	var clients []*bucketSite
	var results []<-chan error
	for _, site := range []*bucketSite{refusing, recovering, unused} {
		client, result := site.startInBackground()
		clients, results = append(clients, client), append(results, result)
	}
	for _, client := range clients {
		for _, path := range []string{"/readyz", "/v2/shop/app/manifests/1.0"} {
			body := client.api().Expect(http.StatusServiceUnavailable, "GET", path, nil).Text()
			require.Contains(t, body, "waits for its bucket")
			require.NotContains(t, body, "s3://", "the client has not logged in")
		}
	}

	status := runProgram(t, nil, "status", "--data", filepath.Join(refusing.dir, "data"))
	require.Regexp(t, `registry-unavailable .* waits for its bucket, which is unavailable: .*s3://`, status.out, status.errOut)

	fake.Intercept(nil)
	endSilence()
	require.ErrorContains(t, <-results[0], "already holds a backup")
	require.NoError(t, <-results[1])
	recovering.await("/readyz")
	recovering.requireImage("shop/app:1.0", app, "the app")
	require.Contains(t, recovering.run(0, "token list"), "robot:ci")
	require.NoError(t, <-results[2])
	unused.awaitPushStatus(http.StatusAccepted)
}

// A registry that was started with a mistyped bucket prefix begins a new backup there, and stays
// empty. After the prefix is corrected, the registry asks for empty storage, and then restores
// itself.
func TestEmptyRegistryWithCorrectedPrefix(t *testing.T) {
	t.Parallel()
	fake, app := newBackup(t)
	site := newRecoveringSite(t, fake)
	site.configure("/production", "/prod")
	site.serve()
	site.stop()
	site.configure("/prod", "/production")
	require.ErrorContains(t, site.start(), "start again with empty storage")
	require.NoError(t, os.RemoveAll(filepath.Join(site.dir, "data")))
	site.serve()
	site.requireImage("shop/app:1.0", app, "the app")
}

func TestRecoveryReportsWhatIsMissing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newBucketSite(t, fake)
	p := old.serve()
	first := p.image("shop/app", "1.0", "anna", "the first app", nil)
	old.run(0, "bucket sync")
	// The registry crashes after its snapshot, but before the upload of the new layer.
	refuseIf(fake, http.StatusForbidden, func(r *http.Request) bool { return isBlobRequest(r, http.MethodPut) })
	pushLast := func() {
		p.image("shop/app", "1.0", "anna", "the second app", nil)
		for n := range 22 { // more than the status lists
			p.image("shop/web", fmt.Sprint(n), "anna", fmt.Sprint("build ", n), nil)
		}
	}
	pushLast()
	old.run(cli.StatusIncomplete, "bucket sync")
	old.stop()

	downloads := make(chan struct{})
	allowDownloads := sync.OnceFunc(func() { close(downloads) })
	defer allowDownloads()
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if isBlobRequest(r, http.MethodGet) {
			<-downloads
		}
		return false
	})
	site := newRecoveringSite(t, fake)
	p = site.serve() // It downloads no blob.
	status := problemtest.Registry{URL: site.base}
	status.Rehearse(t, "recovery-blobs-returning", func(problem.Problem) { allowDownloads() })
	fake.Refuse(http.StatusForbidden, "AccessDenied")
	site.requireImage("shop/app:1.0", first, "the first app")
	fake.Intercept(nil)

	out := site.run(0, "bucket sync")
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
	s := newHealingSite(t, 1)
	s.stop()
	const refusals = 7 // more than the attempts of an ordinary request
	var requests atomic.Int32
	refuseIf(s.fake, http.StatusTooManyRequests, func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, "/indexes/") && requests.Add(1) <= refusals
	})
	s.bucketSite = newRecoveringSite(t, s.fake)
	require.NoError(t, s.start())
	s.await("/readyz")
	require.NoError(t, s.pull(0))
	require.Greater(t, int(requests.Load()), refusals)
}

// If the original registry writes a newer snapshot during a recovery, the recovery erases what it
// has loaded and starts again. A tag that was deleted in the meantime therefore does not come back.
func TestRecoveryLoadsAgain(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newBucketSite(t, fake)
	p := old.serve()
	app := p.image("shop/app", "1.0", "anna", "the app", nil)
	p.image("shop/old", "1.0", "anna", "the old app", nil)
	old.run(0, "bucket sync")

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
	site := newRecoveringSite(t, fake)
	_, started := site.startInBackground()
	select {
	case <-paused:
	case err := <-started:
		require.Fail(t, "the start ended without reading the catalog", "%v", err)
	}
	require.NoError(t, p.store.DeleteTag(t.Context(), "shop/old", "1.0", "anna"))
	old.run(0, "bucket sync")
	resume()
	require.NoError(t, <-started)
	site.await("/readyz")
	site.requireImage("shop/app:1.0", app, "the app")
	site.api().Expect(http.StatusNotFound, "GET", "/v2/shop/old/manifests/1.0", nil)
	require.Contains(t, old.run(cli.StatusIncomplete, "bucket sync"), "another one has claimed its bucket")
	site.run(0, "bucket sync")
	site.run(0, "fsck --digests")
}

func TestRecoveryLeavesLostBlobsToTheOperator(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newBucketSite(t, fake)
	p := old.serve()
	p.image("shop/lost", "1.0", "anna", "the lost layer", nil)
	old.run(0, "bucket sync")
	app := p.image("shop/app", "1.0", "anna", "the app", nil)
	old.run(0, "bucket sync")
	old.stop()
	deleteBlobObjects(t, fake.Client(t), "the lost layer")

	site := newRecoveringSite(t, fake)
	require.ErrorContains(t, site.start(), `run "restore s3://images/production --claim --tokens" on this or any empty data directory`)
	require.Contains(t, newBucketSite(t, fake).run(cli.StatusProblems, "restore s3://images/production --claim --tokens"), "shop/lost")
	site.serve()
	site.requireImage("shop/app:1.0", app, "the app")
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
	site.configure("storage: {", "storage: {maintenance: {readonly: {enabled: true}}, ")
	require.NoError(t, site.start())
	site.requireImage("shop/app:1.0", app, "the app")
	var status bucket.Status
	site.json(cli.StatusProblems, "bucket status", &status)
	require.Equal(t, bucket.StateDrill, status.State)
	site.stop()
	require.Zero(t, writes.Load())
}

// An empty cluster refuses to form if its bucket already holds a backup. Its data directories thus
// stay usable for both remedies: setting bucket.restore, and running "restore".
func TestEmptyClusterOnUsedBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, app := newBackup(t)
	secret := filetest.Temp(t, "secret", peers.NewSecret())
	newMember := func() *bucketSite {
		site := newBucketSite(t, fake)
		site.configure("sync: none", fmt.Sprintf("secret: %q, cluster: %q, clusterlisten: %[2]q", secret, porttest.Address(t)))
		return site
	}
	for _, remedy := range []func(*bucketSite){
		func(site *bucketSite) { site.configure("bucket: {", "bucket: {restore: true, ") },
		func(site *bucketSite) { site.run(0, "restore s3://images/production --claim --tokens") },
	} {
		site := newMember()
		require.ErrorContains(t, site.start(), "add --restore (bucket.restore), or run")
		remedy(site)
		require.NoError(t, site.start())
		site.requireImage("shop/app:1.0", app, "the app")
		site.stop()
	}

	// Once a cluster has formed without the bucket, it can no longer be restored from the bucket.
	site := newMember()
	site.configure("bucket: {", "#bucket: {")
	require.NoError(t, site.start())
	site.stop()
	site.configure("#bucket: {", "bucket: {restore: true, ")
	require.ErrorContains(t, site.start(), "empty the data directories of all machines")
	require.NoError(t, os.RemoveAll(filepath.Join(site.dir, "data")))
	require.NoError(t, site.start())
	site.requireImage("shop/app:1.0", app, "the app")
}

func TestRecoveryAfterCrashIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newBucketSite(t, fake)
	old.serve().image("shop/app", "1.0", "anna", "the app", nil)
	old.run(0, "bucket sync")
	fake.Refuse(http.StatusForbidden, "AccessDenied") // The bucket sees no orderly stop.
	old.stop()
	fake.Intercept(nil)

	site := newRecoveringSite(t, fake)
	site.serve()
	var status bucket.Status
	site.json(0, "bucket sync", &status)
	notice := problemtest.Registry{URL: site.base}.Await(t, "recovery-after-crash")
	require.Contains(t, notice.Cause, status.Recovery.Taken.UTC().Format(time.RFC3339))
	site.stop()

	next := newRecoveringSite(t, fake)
	next.serve()
	next.run(0, "bucket sync")
	require.NotContains(t, fmt.Sprint(problemtest.Registry{URL: next.base}.Status(t)), notice.Code)
}

func TestArchivedBackupIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	layer := strings.Repeat("large", 1<<16)
	site.serve().image("shop/app", "1.0", "anna", layer, nil)
	site.run(0, "bucket sync")
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !isBlobRequest(r, http.MethodGet) {
			return false
		}
		http.Error(w, "<Error><Code>InvalidObjectState</Code></Error>", http.StatusForbidden)
		return true
	})
	problemtest.Registry{URL: site.base}.Rehearse(t, "backup-archived", func(problem.Problem) {
		site.run(0, "bucket sync")
		fake.Intercept(nil)
	})
	require.Len(t, blobObjects(t, fake.Client(t), layer), 1, "the layer is not uploaded again")
}
