//go:build unix

package scanner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// world has the registry's real lists and results, and a simulated tool. It runs in virtual time.
type world struct {
	t       *testing.T
	store   *images.Store
	results *scans.Store
	queue   *scanwait.Queue
	index   *search.Index
	cache   string // Trivy's directory

	mu       sync.Mutex
	images   map[digest.Digest]*fakeImage
	active   int // the running scans, without probes
	peak     int
	database time.Time // when the vulnerability database was built
	// onProbe runs in each probe that may update a database.
	onProbe func(ctx context.Context, u updates) error
}

// fakeImage has one critical vulnerability, which is in a JAR file if hasJAR is set.
type fakeImage struct {
	digest   digest.Digest
	hasJAR   bool
	duration time.Duration
	failures []error // for the next scans
	scans    int
	active   int
	company  []int // for each scan, how many others were running at its end
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, store: imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{}), images: map[digest.Digest]*fakeImage{}, cache: t.TempDir()}
	w.results = scans.New(w.store)
	w.queue = scanwait.New(w.store, scanwait.Options{})
	w.index = search.New(w.store, search.Options{Held: w.queue.Held, Handouts: &w.queue.Handouts})
	t.Cleanup(w.index.Close)
	t.Cleanup(loop.Start(context.Background(), w.queue.Run))
	t.Setenv("TRIVY_CACHE_DIR", w.cache)
	t.Setenv("TMPDIR", t.TempDir())
	for _, variable := range []string{"TRIVY_CONFIG", "TRIVY_SKIP_DB_UPDATE", "TRIVY_SKIP_JAVA_DB_UPDATE"} {
		t.Setenv(variable, "")
	}
	w.write(javaFile, "complete")
	return w
}

const javaFile = "java-db/trivy-java.db"

// write replaces a file in Trivy's directory, or removes it if content is "".
func (w *world) write(name, content string) {
	path := filepath.Join(w.cache, name)
	if content == "" {
		assert.NoError(w.t, os.RemoveAll(path))
		return
	}
	assert.NoError(w.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600), os.Chtimes(path, time.Now(), time.Now())))
}

// push pushes a new image to each of the repositories.
func (w *world) push(image *fakeImage, repositories ...string) *fakeImage {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, repository := range repositories {
		image.digest = imagestest.PutImage(w.t, w.store, repository, uint64(len(w.images))).Digest
	}
	w.images[image.digest] = image
	return image
}

func (w *world) result(repository string, image *fakeImage) scans.Result {
	result, err := w.results.Result(w.t.Context(), repository, image.digest)
	assert.NoError(w.t, err)
	return result
}

// pull reports whether an image has a successful scan before the registry gives up.
func (w *world) pull(repository string, image *fakeImage) bool {
	pull := scanwait.Pull{Repository: repository, Unscanned: []digest.Digest{image.digest}, Arrived: time.Now()}
	for {
		if r := w.result(repository, image); r.Summary != nil || r.Failure != nil {
			return r.Summary != nil
		}
		if !w.queue.Hold(w.t.Context(), pull) {
			return false
		}
	}
}

// scanner returns a Scanner that may scan the given repositories, or all if there are none.
func (w *world) scanner(tool string, jobs int, repositories ...string) *Scanner {
	login := &login{world: w, mayScan: func(name string) bool { return len(repositories) == 0 || slices.Contains(repositories, name) }}
	return &Scanner{Tool: &Tool{scan: w.runTool, isTrivy: tool == "trivy"}, Registry: login, Source: login, Jobs: jobs, Done: func(Outcome) {}}
}

// watch runs a scanner until the test ends.
func (w *world) watch(s *Scanner) {
	w.t.Cleanup(loop.Start(context.Background(), func(ctx context.Context) {
		s.Watch(ctx, 10*time.Second, func(error) {})
	}))
}

// runTool reads the Java database in the middle of a scan, and treats a partial one as Trivy does.
func (w *world) runTool(ctx context.Context, r *run) (*scan.Report, []scan.Finding, error) {
	var index v1.Index
	content, err := os.ReadFile(filepath.Join(r.image, "index.json"))
	assert.NoError(w.t, errors.Join(err, json.Unmarshal(content, &index)))
	w.mu.Lock()
	image, onProbe := w.images[index.Manifests[0].Digest], w.onProbe
	report := &scan.Report{Scanner: "fake", Database: w.database}
	w.mu.Unlock()
	mayUpdate := updatesAll
	for _, u := range []updates{updatesJava, updatesOff} {
		if slices.Contains(r.env, u.environment()[len(u.environment())-1]) {
			mayUpdate = u
		}
	}
	if image == nil {
		image = &fakeImage{hasJAR: slices.Contains(r.env, includeJava[0]), duration: 100 * time.Millisecond}
		if onProbe != nil && mayUpdate != updatesOff {
			err = onProbe(ctx, mayUpdate)
		}
	} else {
		assert.Equal(w.t, updatesOff, mayUpdate)
		err = w.begin(image)
		defer w.end(image)
	}
	_ = sleep.For(ctx, image.duration/2)
	java, missing := os.ReadFile(filepath.Join(cmp.Or(r.cache, w.cache), javaFile))
	_ = sleep.For(ctx, image.duration/2)
	if err := cmp.Or(context.Cause(ctx), err); err != nil {
		return nil, nil, err
	}
	if image.hasJAR && missing != nil {
		return nil, nil, &noJavaError{"missing"}
	}
	if !image.hasJAR || string(java) == "complete" {
		report.Packages = []scan.Package{{Name: probePackage}}
		report.Findings = []scan.Finding{{ID: "CVE-1", Package: probePackage, Severity: scan.Critical}}
	}
	return report, nil, nil
}

func (w *world) begin(image *fakeImage) (failure error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.active++
	w.peak = max(w.peak, w.active)
	image.active++
	image.scans++
	if len(image.failures) > 0 {
		failure, image.failures = image.failures[0], image.failures[1:]
	}
	return failure
}

func (w *world) end(image *fakeImage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.active--
	image.active--
	image.company = append(image.company, w.active)
}

// locked runs f while no scan begins or ends.
func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) totalScans() (n int) {
	w.locked(func() {
		for _, image := range w.images {
			n += image.scans
		}
	})
	return n
}

// login is a scanner's view of the world.
type login struct {
	*world
	mayScan func(repository string) bool
}

func (l *login) Due(ctx context.Context, maxAge time.Duration, vex string) (*search.DueImages, error) {
	l.queue.ScannerAsked(ctx)
	return l.index.Due(ctx, l.mayScan, maxAge, vex, 100)
}

func (l *login) Urgent(ctx context.Context, wait time.Duration) ([]search.DueImage, error) {
	l.queue.ScannerAsked(ctx)
	urgent, err := l.queue.Urgent(ctx, l.mayScan, min(wait, 15*time.Second))
	if err != nil {
		return nil, err
	}
	return urgent.Images, nil
}

func (l *login) StoreScan(ctx context.Context, repository string, d digest.Digest, upload scan.Upload) error {
	if !l.mayScan(repository) {
		return &apiclient.Error{Status: http.StatusForbidden}
	}
	if upload.Report == nil {
		return l.results.Fail(ctx, repository, d, upload.Failure)
	}
	assert.NotEmpty(l.t, upload.Report.Findings, "a vulnerable image got a clean result")
	var received scan.Report
	content, err := json.Marshal(upload.Report)
	require.NoError(l.t, errors.Join(err, json.Unmarshal(content, &received)))
	_, err = l.results.Put(ctx, repository, d, &received)
	return err
}

func (l *login) Manifest(ctx context.Context, repository string, d digest.Digest, _ int64) ([]byte, string, error) {
	m, err := l.store.Manifest(ctx, repository, d)
	if err != nil {
		return nil, "", err
	}
	return m.Content, m.MediaType, nil
}

func (l *login) Blob(ctx context.Context, repository string, reference images.Reference, offset int64) (io.ReadCloser, error) {
	blob, err := l.store.Blob(ctx, repository, reference.Digest)
	if err != nil {
		return nil, err
	}
	return blob.Reader(ctx, offset, -1), nil
}
