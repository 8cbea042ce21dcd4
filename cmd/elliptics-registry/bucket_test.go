package main

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

// bucketSite is a registry's directory. Its configuration usually names a bucket.
type bucketSite struct {
	t         *testing.T
	dir, base string
	stop      func()
	storage   *backend.Storage
	server    *server.Server
	log       slog.Handler // nil discards the log
}

// newSite writes a configuration with additional sections. It creates no data directory.
func newSite(t *testing.T, sections string) *bucketSite {
	site := &bucketSite{t: t, dir: t.TempDir()}
	const base = "version: 0.1\nhttp: {addr: '127.0.0.1:0'}\nlog: {level: error, accesslog: {disabled: true}}\n"
	site.write("registry.yml", base+"storage: {elliptics: {embedded: "+site.dir+"/data, sync: none}}\n"+sections)
	return site
}

func newBucketSite(t *testing.T, s *s3test.Server) *bucketSite {
	return newSite(t, servertest.BucketSection(s.Options))
}

// newBackup returns a bucket with the backup of a stopped registry, and that registry's only image.
// The image is shop/app:1.0, and its layer is "the app".
func newBackup(t *testing.T) (*s3test.Server, v1.Descriptor) {
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	app := site.serve().image("shop/app", "1.0", "anna", "the app", nil)
	site.run(0, "bucket sync")
	site.stop()
	return fake, app
}

// refuseIf makes a bucket answer the matching requests with a status.
func refuseIf(fake *s3test.Server, status int, matches func(*http.Request) bool) {
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !matches(r) {
			return false
		}
		w.WriteHeader(status)
		return true
	})
}

// file returns the path of the configuration.
func (s *bucketSite) file() string { return filepath.Join(s.dir, "registry.yml") }

// copyDataTo gives another site a copy of this stopped site's data directory.
func (s *bucketSite) copyDataTo(other *bucketSite) {
	require.NoError(s.t, os.CopyFS(filepath.Join(other.dir, "data"), os.DirFS(filepath.Join(s.dir, "data"))))
}

// token creates a token with the arguments of --for, and returns its secret.
func (s *bucketSite) token(args string) string {
	var token newToken
	s.json(0, "token create --for "+args, &token)
	return token.Secret
}

func (s *bucketSite) start() error {
	server, err := server.New(s.t.Context(), servertest.Load(s.t, s.file()), slog.New(cmp.Or(s.log, slog.DiscardHandler)))
	if err != nil {
		return err
	}
	s.base = "http://" + server.Addr().String()
	s.stop = servertest.Run(s.t, server).Stop
	s.storage = server.Storage()
	s.server = server
	return nil
}

// serve starts the registry, and returns a pusher that writes to its store.
func (s *bucketSite) serve() *pusher {
	require.NoError(s.t, s.start())
	return &pusher{s.t, servertest.Images(s.t, s.storage)}
}

// run runs a command, requires an exit status, and returns both outputs.
func (s *bucketSite) run(status int, args string) string {
	s.t.Helper()
	r := runIn(s.t, s.dir, strings.Fields(args)...)
	require.Equal(s.t, status, r.status, "%s: %s%s", args, r.out, r.errOut)
	return r.out + r.errOut
}

func (s *bucketSite) json(status int, args string, into any) {
	s.t.Helper()
	decodeStrictly(s.t, s.run(status, args+" --json"), into)
}

// write writes a file in the site's directory, and returns its path.
func (s *bucketSite) write(name, content string) string {
	return filetest.Write(s.t, filepath.Join(s.dir, name), content)
}

func (s *bucketSite) api() registrytest.Client {
	return registrytest.New(s.t, s.base).With("Accept", ociImage)
}

func (s *bucketSite) requireImage(reference string, want v1.Descriptor, layer string) {
	s.t.Helper()
	repository, tag, _ := strings.Cut(reference, ":")
	manifest := s.api().Do("GET", "/v2/"+repository+"/manifests/"+tag, nil).Text()
	require.Equal(s.t, want.Digest, digest.FromString(manifest), manifest)
	blob := s.api().Do("GET", "/v2/"+repository+"/blobs/"+string(digest.FromString(layer)), nil).Text()
	require.True(s.t, blob == layer, "the layer of %s", reference)
}

// awaitPushStatus waits until a request to start an upload is answered with the HTTP status want,
// and returns the response's body.
func (s *bucketSite) awaitPushStatus(want int) (body string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		r := s.api().Do("POST", "/v2/shop/app/blobs/uploads/", nil)
		body = r.Text()
		return r.StatusCode == want
	}, waitTimeout, 20*time.Millisecond)
	return body
}

func blobObjects(t *testing.T, c s3.Client, content string) []s3.Object {
	objects, err := layout.New(c).ObjectsOf(t.Context(), digest.FromString(content))
	require.NoError(t, err)
	return objects
}

func deleteBlobObjects(t *testing.T, c s3.Client, content string) {
	objects := blobObjects(t, c, content)
	require.NotEmpty(t, objects)
	for _, o := range objects {
		require.NoError(t, c.Delete(t.Context(), o.Key))
	}
}

func TestThrottledDrillFinishes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newHealingSite(t, 1)
	s.stop()
	layer := digest.FromString(s.layers[0]).Encoded()
	const refusals = 7 // more than the attempts of an ordinary request
	var requests atomic.Int32
	refuseIf(s.fake, http.StatusTooManyRequests, func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, layer) && requests.Add(1) <= refusals
	})
	newBucketSite(t, s.fake).run(0, "restore s3://images/production --drill")
	require.EqualValues(t, refusals+1, requests.Load())
}

func TestRestoreFromBucket(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newBucketSite(t, fake)
	p := old.serve()
	large := string(imagestest.Random(9<<20, 1)) // needs a multipart upload
	first := p.image("shop/app", "1.0", "anna", "the first app", nil)
	app := p.image("shop/app", "1.0", "anna", large, nil)
	signature := p.image("shop/app", "", "ci", "a signature", &app)
	p.image("hq/web", "1.0", "anna", "a followed image", nil)
	_, err := p.store.Recheck(t.Context(), "hq/web")
	require.NoError(t, err)
	require.NoError(t, p.store.SetOwner(t.Context(), "hq/web", images.Owner{Source: "hq", URL: "http://127.0.0.1:1", Repository: "web"}))
	old.run(0, "token create --for robot:ci")

	var status bucket.Status
	old.json(0, "bucket sync", &status)
	old.json(0, "bucket status", &status)
	require.Equal(t, bucket.StateInSync, status.State)
	require.Equal(t, 5, status.Blobs)
	page := old.api().Do("GET", "/ui/cluster", nil).Text()
	require.Contains(t, page, `"url": "s3://images/production"`)

	site := newBucketSite(t, fake)
	require.ErrorContains(t, site.start(), `add --restore (bucket.restore), or run "restore s3://images/production --claim --tokens"`)
	require.Contains(t, site.run(cli.StatusUsage, "restore s3://images/production"), "either --claim")
	require.Contains(t, site.run(cli.StatusUsage, "restore s3://images/other --claim"), "holds no backup")
	var report restore.Report
	site.json(0, "restore s3://images/production --claim --tokens", &report)
	require.Equal(t, []string{status.Branch}, report.Superseded)
	require.Contains(t, site.run(cli.StatusUsage, "restore s3://images/production --claim"), "already holds a registry")

	restored := site.serve().store
	site.requireImage("shop/app:1.0", app, large)
	referrers := site.api().Do("GET", "/v2/shop/app/referrers/"+string(app.Digest), nil).Text()
	require.Contains(t, referrers, signature.Digest)
	require.Contains(t, site.run(0, "history shop/app:1.0"), first.Digest.Encoded()[:12])
	require.Contains(t, site.run(0, "token list"), "robot:ci")
	require.ErrorContains(t, restored.CheckWriter(t.Context(), "hq/web", "anna"), "hq/web follows web")

	// The original becomes read-only, and can take the bucket back.
	require.Contains(t, old.run(cli.StatusIncomplete, "bucket sync"), "another one has claimed its bucket")
	require.Contains(t, old.awaitPushStatus(http.StatusMethodNotAllowed), "another one has claimed its bucket")
	old.requireImage("shop/app:1.0", app, large)
	site.stop()
	old.json(0, "bucket claim", &status)
	old.awaitPushStatus(http.StatusAccepted)
	require.Len(t, status.SupersededBranches, 1, "the original's first branch leads to its new one")
	inherited := report.Snapshot.Branch
	require.Contains(t, old.run(0, "bucket snapshots"), "ancestor")
	require.Contains(t, old.run(cli.StatusUsage, "bucket drop "+inherited), "--after-fork keeps them")
	var dropped dropReport
	old.json(0, "bucket drop --after-fork --yes "+inherited, &dropped)
	require.Empty(t, dropped.Snapshots)

	require.Contains(t, old.run(cli.StatusIncomplete, "bucket drop --yes "+status.Branch), "own branch")
	require.Contains(t, old.run(cli.StatusUsage, "bucket drop "+status.SupersededBranches[0]), "would delete")
	for _, branch := range append(status.SupersededBranches, inherited) {
		old.json(0, "bucket drop --yes "+branch, new(dropReport))
	}
	var list snapshotList
	old.json(0, "bucket snapshots", &list)
	for _, e := range list.Snapshots {
		require.Equal(t, snapshotEntry{Name: e.Name, Branch: status.Branch, Time: e.Time, Manifests: 4, Tags: 2}, e)
	}
}

func TestDrillAndImportFromBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	p := site.serve()
	first := p.image("shop/app", "1.0", "anna", "the first app", nil)
	web := p.image("shop/web", "1.0", "anna", "the web", nil)
	site.run(0, "bucket sync")
	before := time.Now().Format(time.RFC3339Nano)
	p.image("shop/app", "1.0", "anna", "the second app", nil)
	p.delete("shop/web", web, "anna")
	site.run(0, "bucket sync")

	site.run(0, "import s3://images/production shop/web --at "+before)
	site.requireImage("shop/web:1.0", web, "the web")
	require.Contains(t, site.run(cli.StatusUsage, "import s3://images/production --at 2020-01-01"), "no snapshot before")
	require.Contains(t, site.run(0, "import s3://images/production --at 2206-01-01 --dry-run"), "is in the future")
	site.stop()
	require.Contains(t, site.run(cli.StatusProblems, "bucket status"), "no process is backing up")
	site.run(0, "bucket sync") // The command does the work itself.

	// The drill is interrupted by an outage, and lacks a layer. It must not write anything.
	deleteBlobObjects(t, fake.Client(t), "the second app")
	var outage sync.Mutex
	outage.Lock()
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != "GET" {
			t.Errorf("the drill sends %s %s", r.Method, r.URL.Path)
		}
		if outage.TryLock() {
			outage.Unlock()
		} else if strings.Contains(r.URL.Path, "/blobs/") {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
			return true
		}
		return false
	})
	drill := newBucketSite(t, fake)
	require.Contains(t, drill.run(cli.StatusIncomplete, "restore s3://images/production --drill"), "s3:GetObject")
	require.ErrorIs(t, drill.start(), bucket.ErrUnfinished)
	outage.Unlock()
	require.Contains(t, drill.run(cli.StatusProblems, "restore s3://images/production --drill"), "the tag goes back to "+string(first.Digest))
	drill.serve()
	drill.requireImage("shop/app:1.0", first, "the first app")
	drill.requireImage("shop/web:1.0", web, "the web")
	require.Contains(t, drill.awaitPushStatus(http.StatusMethodNotAllowed), "--drill")
	require.Contains(t, drill.run(cli.StatusIncomplete, "bucket sync"), "--drill")
}

func TestBucketOutage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	check := func() result {
		return runCommand(t, "check-config", "--connect", site.file())
	}
	require.Contains(t, check().out, "allows every operation, and has 0 snapshots")

	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool { // like nginx with its default limit
		if r.ContentLength <= 1<<20 {
			return false
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		return true
	})
	require.Contains(t, check().message(t), "raise the limit of the proxy")
	fake.Intercept(nil)

	require.NoError(t, fake.Client(t).Put(t.Context(), "notes.txt", nil))
	require.Contains(t, check().message(t), `has other content, such as "notes.txt"; choose an empty prefix`)
	p := site.serve()
	app := p.image("shop/app", "1.0", "anna", "the app", nil)
	require.Contains(t, site.run(cli.StatusIncomplete, "bucket sync"), "has other content")
	require.NoError(t, fake.Client(t).Delete(t.Context(), "notes.txt"))

	fake.Refuse(http.StatusNotFound, "NoSuchBucket")
	require.Contains(t, check().message(t), `has no bucket "images"`)
	require.Contains(t, site.run(cli.StatusIncomplete, "bucket sync"), `has no bucket "images"`)
	require.Contains(t, site.run(cli.StatusProblems, "bucket status"), "failing")
	site.awaitPushStatus(http.StatusAccepted)
	site.requireImage("shop/app:1.0", app, "the app")

	fake.Intercept(nil)
	site.run(0, "bucket sync")
	deleteBlobObjects(t, fake.Client(t), "the app")
	site.run(0, "bucket sync")
	newBucketSite(t, fake).run(0, "restore s3://images/production --drill")
}

func TestPurgeBackups(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	p := site.serve()
	p.image("shop/app", "1.0", "anna", "the app", nil)
	leak := p.image("shop/app", "leak", "anna", "a password", nil)
	var status bucket.Status
	site.json(0, "bucket sync", &status)
	purge := "purge shop/app@" + string(leak.Digest)
	require.Contains(t, site.run(cli.StatusUsage, purge+" --backups"), "would delete blob "+string(digest.FromString("a password")))
	require.Contains(t, site.run(0, purge+" --yes"), "--backups deletes them now")
	require.Len(t, blobObjects(t, fake.Client(t), "a password"), 1)

	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodDelete {
			return false
		}
		fake.Intercept(nil)
		assert.NoError(t, fake.Client(t).Delete(r.Context(), strings.TrimPrefix(r.URL.Path, "/images/production/")))
		w.Header().Set("X-Amz-Delete-Marker", "true")
		w.WriteHeader(http.StatusNoContent)
		return true
	})
	var report purgeReport
	site.json(0, purge+" --yes --backups", &report)
	require.True(t, report.Bucket.Versioned)
	require.Empty(t, blobObjects(t, fake.Client(t), "a password"))
	require.Equal(t, []digest.Digest{digest.FromString("{}")}, report.Bucket.Kept)
	require.Contains(t, fmt.Sprint(report.Bucket.Snapshots), status.Snapshot)
	newBucketSite(t, fake).run(0, "restore s3://images/production --drill")
}

func TestImportDistributionFromBucket(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	site.serve()
	require.Contains(t, site.run(cli.StatusUsage, "import s3://images/old"), "Distribution's rootdirectory")
	fake.Options.URL = "s3://images/old"
	put := func(path, content string) {
		require.NoError(t, fake.Client(t).Put(t.Context(), path[1:], []byte(content)))
	}
	store := func(link func(string, distpath.Digest) string, mediaType, content string) v1.Descriptor {
		d := digest.FromString(content)
		parsed, _ := distpath.ParseDigest(string(d))
		put(distpath.BlobData(parsed), content)
		put(link("shop/app", parsed), string(d))
		return v1.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(content))}
	}
	config, layer := store(distpath.LayerLink, v1.MediaTypeImageConfig, "{}"), store(distpath.LayerLink, v1.MediaTypeImageLayer, "the app")
	app := store(distpath.ManifestLink, v1.MediaTypeImageManifest, string(imagestest.Image(t, config, nil, layer)))
	require.Contains(t, site.run(0, "import s3://images/old --dry-run"), "s3://images/old has no tags")
	put(distpath.TagLink("shop/app", "1.0"), string(app.Digest))
	require.NotContains(t, site.run(0, "import s3://images/old --dry-run"), "no tags")
	require.Contains(t, site.run(0, "import s3://images/old"), "shop/app: imported 1 manifest and 1 tag")
	site.requireImage("shop/app:1.0", app, "the app")

	const lock = "/docker/registry/lockfiles/database-in-use"
	put(lock, `{"version":1}`)
	require.Contains(t, site.run(cli.StatusUsage, "import s3://images/old"), "GitLab")
	dir := t.TempDir()
	writeWithParents(t, dir+lock, "")
	require.Contains(t, site.run(cli.StatusUsage, "import "+dir), "GitLab")
}

// A store that "restore" or "import" creates has the cursors that record how far garbage collection
// has got. Without them, "du" on a store with one image takes several seconds of CPU time.
func TestStoresThatCommandsCreateHaveCursors(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, _ := newBackup(t)
	for _, args := range []string{"restore s3://images/production --drill", "import s3://images/production"} {
		s := newBucketSite(t, fake)
		s.run(0, args)
		storage, closeStorage := servertest.OpenStorage(t, servertest.Load(t, s.file()).Storage)
		t.Cleanup(closeStorage)
		cursor, _, err := storage.Store().TrashCursor(t.Context())
		require.NoError(t, err)
		require.NotZero(t, cursor, args)
	}
}
