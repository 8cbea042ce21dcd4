package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// newBackup returns a bucket with the backup of a stopped registry, and that registry's only image.
// The image is shop/app:1.0, and its layer is "the app".
func newBackup(t *testing.T) (*s3test.Server, v1.Descriptor) {
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	app := site.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	site.Run(0, "bucket sync")
	site.Stop()
	return fake, app
}

func TestThrottledDrillFinishes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 1)
	s.Stop()
	layer := digest.FromString(s.Layers[0]).Encoded()
	const refusals = 7 // more than the attempts of an ordinary request
	var requests atomic.Int32
	clitest.RefuseIf(s.Fake, http.StatusTooManyRequests, func(r *http.Request) bool {
		return strings.Contains(r.URL.Path, layer) && requests.Add(1) <= refusals
	})
	clitest.NewBucketSite(t, s.Fake).Run(0, "restore s3://images/production --drill")
	require.EqualValues(t, refusals+1, requests.Load())
}

func TestRestoreDiscardsLoginsOnRequest(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	old.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	old.Run(0, "token create --for robot:ci --actions pull")
	old.Run(0, "bucket sync")
	old.Stop()
	for _, flags := range []string{"--drill", "--claim --tokens=false"} {
		site := clitest.NewBucketSite(t, fake)
		site.Run(0, "restore s3://images/production "+flags)
		require.NotContains(t, site.Run(0, "token list"), "robot:ci")
	}
}

func TestRestoreFromBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := clitest.NewBucketSite(t, fake)
	p := old.Serve()
	large := string(imagestest.Random(9<<20, 1)) // needs a multipart upload
	first := p.Image("shop/app", "1.0", "anna", "the first app", nil)
	app := p.Image("shop/app", "1.0", "anna", large, nil)
	signature := p.Image("shop/app", "", "ci", "a signature", &app)
	p.Image("hq/web", "1.0", "anna", "a followed image", nil)
	_, err := p.Store.Recheck(t.Context(), "hq/web")
	require.NoError(t, err)
	require.NoError(t, p.Store.SetOwner(t.Context(), "hq/web", images.Owner{Source: "hq", URL: "http://127.0.0.1:1", Repository: "web"}))
	old.Run(0, "token create --for robot:ci --actions pull")

	var status bucket.Status
	old.JSON(0, "bucket sync", &status)
	old.JSON(0, "bucket status", &status)
	require.Equal(t, bucket.StateInSync, status.State)
	require.Equal(t, 5, status.Blobs)
	page := old.API().Do("GET", "/ui/cluster", nil).Text()
	require.Contains(t, page, `"url": "s3://images/production"`)

	site := clitest.NewBucketSite(t, fake)
	require.ErrorContains(t, site.Start(), `add --restore (bucket.restore), or run "restore s3://images/production --claim --tokens"`)
	require.Contains(t, site.Run(cli.StatusUsage, "restore s3://images/production"), "either --claim")
	require.Contains(t, site.Run(cli.StatusUsage, "restore s3://images/other --claim"), "holds no backup")
	require.Contains(t, site.Run(cli.StatusUsage, "restore s3://images/production --claim"), "add --tokens to restore them, or --tokens=false")
	var report restore.Report
	site.JSON(0, "restore s3://images/production --claim --tokens", &report)
	require.Equal(t, []string{status.Branch}, report.Superseded)
	require.Contains(t, site.Run(cli.StatusUsage, "restore s3://images/production --claim"), "already holds a registry")

	restored := site.Serve().Store
	site.RequireImage("shop/app:1.0", app, large)
	referrers := site.API().Do("GET", "/v2/shop/app/referrers/"+string(app.Digest), nil).Text()
	require.Contains(t, referrers, signature.Digest)
	require.Contains(t, site.Run(0, "history shop/app:1.0"), first.Digest.Encoded()[:12])
	require.Contains(t, site.Run(0, "token list"), "robot:ci")
	require.ErrorContains(t, imagestest.AsAdmin(restored, "anna").CheckWritable(t.Context(), "hq/web"), "hq/web follows web")

	// The original becomes read-only, and can take the bucket back.
	require.Contains(t, old.Run(cli.StatusIncomplete, "bucket sync"), "another one has claimed its bucket")
	require.Contains(t, old.AwaitPushStatus(http.StatusMethodNotAllowed), "another one has claimed its bucket")
	old.RequireImage("shop/app:1.0", app, large)
	site.Stop()
	old.JSON(0, "bucket claim", &status)
	old.AwaitPushStatus(http.StatusAccepted)
	require.Len(t, status.SupersededBranches, 1, "the original's first branch leads to its new one")
	inherited := report.Snapshot.Branch
	require.Contains(t, old.Run(0, "bucket snapshots"), "ancestor")
	require.Contains(t, old.Run(cli.StatusUsage, "bucket drop "+inherited), "--after-fork keeps them")
	var dropped backupcmd.DropReport
	old.JSON(0, "bucket drop --after-fork --yes "+inherited, &dropped)
	require.Empty(t, dropped.Snapshots)

	require.Contains(t, old.Run(cli.StatusIncomplete, "bucket drop --yes "+status.Branch), "own branch")
	require.Contains(t, old.Run(cli.StatusUsage, "bucket drop "+status.SupersededBranches[0]), "would delete")
	preview := "bucket drop --yes -d " + status.SupersededBranches[0]
	require.Contains(t, old.Run(0, preview), "would delete")
	require.Contains(t, old.Run(0, preview), "would delete", "the first dry run has deleted the snapshots")
	for _, branch := range append(status.SupersededBranches, inherited) {
		old.JSON(0, "bucket drop --yes "+branch, new(backupcmd.DropReport))
	}
	var list backupcmd.SnapshotList
	old.JSON(0, "bucket snapshots", &list)
	for _, e := range list.Snapshots {
		require.Equal(t, status.Branch, e.Branch)
		require.Equal(t, 4, e.Manifests)
		require.Equal(t, 2, e.Tags)
		require.False(t, e.Superseded || e.Inherited)
		require.Empty(t, e.Error)
	}
}

func TestDrillAndImportFromBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	p := site.Serve()
	first := p.Image("shop/app", "1.0", "anna", "the first app", nil)
	web := p.Image("shop/web", "1.0", "anna", "the web", nil)
	site.Run(0, "bucket sync")
	before := time.Now().Format(time.RFC3339Nano)
	p.Image("shop/app", "1.0", "anna", "the second app", nil)
	p.Delete("shop/web", web, "anna")
	site.Run(0, "bucket sync")

	site.Run(0, "import s3://images/production shop/web --at "+before)
	site.RequireImage("shop/web:1.0", web, "the web")
	require.Contains(t, site.Run(cli.StatusUsage, "import s3://images/production --at 2020-01-01T00:00"), "no snapshot before")
	require.Contains(t, site.Run(0, "import s3://images/production --at 2206-01-01T00:00 --dry-run"), "is in the future")
	site.Stop()
	require.Contains(t, site.Run(cli.StatusProblems, "bucket status"), "no process is backing up")
	site.Run(0, "bucket sync") // The command does the work itself.

	// The drill is interrupted by an outage, and lacks a layer. It must not write anything.
	clitest.DeleteBlobObjects(t, fake.Client(t), "the second app")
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
	drill := clitest.NewBucketSite(t, fake)
	require.Contains(t, drill.Run(cli.StatusIncomplete, "restore s3://images/production --drill"), "s3:GetObject")
	require.ErrorIs(t, drill.Start(), bucket.ErrUnfinished)
	outage.Unlock()
	require.Contains(t, drill.Run(cli.StatusProblems, "restore s3://images/production --drill"), "the tag goes back to "+string(first.Digest))
	drill.Serve()
	drill.RequireImage("shop/app:1.0", first, "the first app")
	drill.RequireImage("shop/web:1.0", web, "the web")
	require.Contains(t, drill.AwaitPushStatus(http.StatusMethodNotAllowed), "--drill")
	require.Contains(t, drill.Run(cli.StatusIncomplete, "bucket sync"), "--drill")
}

func TestBucketOutage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	check := func() clitest.Result {
		return clitest.Run(t, "check-config", "--connect", site.File())
	}
	require.Contains(t, check().Out, "allows every operation, and has 0 snapshots")

	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool { // like nginx with its default limit
		if r.ContentLength <= 1<<20 {
			return false
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		return true
	})
	require.Contains(t, check().Message(t), "raise the limit of the proxy")
	fake.Intercept(nil)

	require.NoError(t, fake.Client(t).Put(t.Context(), "notes.txt", nil))
	require.Contains(t, check().Message(t), `has other content, such as "notes.txt"; choose an empty prefix`)
	p := site.Serve()
	app := p.Image("shop/app", "1.0", "anna", "the app", nil)
	require.Contains(t, site.Run(cli.StatusIncomplete, "bucket sync"), "has other content")
	require.NoError(t, fake.Client(t).Delete(t.Context(), "notes.txt"))

	fake.Refuse(http.StatusNotFound, "NoSuchBucket")
	require.Contains(t, check().Message(t), `has no bucket "images"`)
	require.Contains(t, site.Run(cli.StatusIncomplete, "bucket sync"), `has no bucket "images"`)
	require.Contains(t, site.Run(cli.StatusProblems, "bucket status"), "failing")
	site.AwaitPushStatus(http.StatusAccepted)
	site.RequireImage("shop/app:1.0", app, "the app")

	fake.Intercept(nil)
	site.Run(0, "bucket sync")
	clitest.DeleteBlobObjects(t, fake.Client(t), "the app")
	site.Run(0, "bucket sync")
	clitest.NewBucketSite(t, fake).Run(0, "restore s3://images/production --drill")
}

func TestPurgeBackups(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	p := site.Serve()
	p.Image("shop/app", "1.0", "anna", "the app", nil)
	leak := p.Image("shop/app", "leak", "anna", "a password", nil)
	var status bucket.Status
	site.JSON(0, "bucket sync", &status)
	purge := "purge shop/app@" + string(leak.Digest)
	require.Contains(t, site.Run(cli.StatusUsage, purge+" --backups"), "would delete blob "+string(digest.FromString("a password")))
	require.Contains(t, site.Run(0, purge+" --yes"), "--backups deletes them now")
	require.Len(t, clitest.BlobObjects(t, fake.Client(t), "a password"), 1)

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
	var report backupcmd.PurgeReport
	site.JSON(cli.StatusProblems, purge+" --yes --backups", &report)
	require.True(t, report.Bucket.Versioned)
	require.Empty(t, clitest.BlobObjects(t, fake.Client(t), "a password"))
	require.Equal(t, []digest.Digest{digest.FromString("{}")}, report.Bucket.Kept)
	require.Contains(t, fmt.Sprint(report.Bucket.Snapshots), status.Snapshot)
	clitest.NewBucketSite(t, fake).Run(0, "restore s3://images/production --drill")

	// A repetition deletes nothing, so it must list the versions.
	repeat := func(status, httpStatus int, answer string) string {
		fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
			if !r.URL.Query().Has("versions") {
				return false
			}
			w.WriteHeader(httpStatus)
			fmt.Fprint(w, answer)
			return true
		})
		return site.Run(status, purge+" --yes --backups")
	}
	listing := func(kind string) string {
		return fmt.Sprintf("<ListVersionsResult><%s><Key>a</Key><VersionId>1</VersionId></%[1]s></ListVersionsResult>", kind)
	}
	require.Contains(t, repeat(cli.StatusProblems, http.StatusOK, listing("Version")), "the bucket has versioning")
	require.Contains(t, repeat(cli.StatusProblems, http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"), "s3:ListBucketVersions")
	repeat(0, http.StatusOK, listing("DeleteMarker"))
	repeat(0, http.StatusNotImplemented, "<Error><Code>NotImplemented</Code></Error>")
}

func TestImportDistributionFromBucket(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	site.Serve()
	require.Contains(t, site.Run(cli.StatusUsage, "import s3://images/old"), "Distribution's rootdirectory")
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
	require.Contains(t, site.Run(0, "import s3://images/old --dry-run"), "s3://images/old has no tags")
	put(distpath.TagLink("shop/app", "1.0"), string(app.Digest))
	require.NotContains(t, site.Run(0, "import s3://images/old --dry-run"), "no tags")
	require.Contains(t, site.Run(0, "import s3://images/old"), "shop/app: imported 1 manifest and 1 tag")
	site.RequireImage("shop/app:1.0", app, "the app")

	const lock = "/docker/registry/lockfiles/database-in-use"
	put(lock, `{"version":1}`)
	require.Contains(t, site.Run(cli.StatusUsage, "import s3://images/old"), "GitLab")
	dir := t.TempDir()
	clitest.WriteWithParents(t, dir+lock, "")
	require.Contains(t, site.Run(cli.StatusUsage, "import "+dir), "GitLab")
}

// A store that "restore" or "import" creates has the cursors that record how far garbage collection
// has got. Without them, "du" on a store with one image takes several seconds of CPU time.
func TestStoresThatCommandsCreateHaveCursors(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake, _ := newBackup(t)
	for _, args := range []string{"restore s3://images/production --drill", "import s3://images/production"} {
		s := clitest.NewBucketSite(t, fake)
		s.Run(0, args)
		storage, closeStorage := servertest.OpenStorage(t, servertest.Load(t, s.File()).Storage)
		t.Cleanup(closeStorage)
		cursor, _, err := storage.Store().TrashCursor(t.Context())
		require.NoError(t, err)
		require.NotZero(t, cursor, args)
	}
}
