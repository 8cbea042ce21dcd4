package importv1

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/manifest/schema2"
	"github.com/klauspost/compress/gzip"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1/v1test"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

func TestMain(m *testing.M) {
	logrus.SetOutput(io.Discard) // Distribution also logs the errors that it returns
	fsync.SkipInTests()
	debug.SetGCPercent(400)
	code := m.Run()
	if err := goleak.Find(); err != nil && code == 0 {
		_, _ = os.Stderr.WriteString(err.Error() + "\n")
		code = 1
	}
	os.Exit(code)
}

// fixture is an old registry and the target of its images.
type fixture struct {
	testing.TB
	ctx     context.Context
	nodes   *ellipticstest.Cluster // nodes of both registries
	session *elliptics.Session     // the old registry's session
	store   *v1.Store
	client  *elliptics.Client // the target's client
	groups  []uint32
	images  *images.Store
	target  *Target
}

// start creates a fixture in which the old and the new registry share one cluster and one
// namespace, as during a migration.
func start(t testing.TB, groups ...uint32) *fixture {
	t.Helper()
	nodes := ellipticstest.Start(t, groups...)
	f := startOn(t, nodes, nodes, groups...)
	f.nodes = nodes
	return f
}

// reachable provides the addresses of nodes.
type reachable interface{ Remotes() []string }

// startOn is like start, but uses existing clusters.
func startOn(t testing.TB, source, target reachable, groups ...uint32) *fixture {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)
	connect := func(c reachable) *elliptics.Client {
		n, err := elliptics.New(elliptics.Config{
			Remotes: c.Remotes(), WaitTimeout: time.Minute, CheckTimeout: time.Second,
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		require.NoError(t, err)
		t.Cleanup(func() { n.Close() })
		for {
			up := 0
			for _, r := range n.Remotes() {
				if r.Connections > 0 {
					up++
				}
			}
			if up == len(c.Remotes()) {
				return n
			}
			require.NoError(t, ctx.Err(), "the nodes cannot be reached")
			time.Sleep(5 * time.Millisecond)
		}
	}
	f := &fixture{TB: t, ctx: ctx, client: connect(target), groups: groups}
	f.session = connect(source).NewSession(groups...).WithNamespace("DOCKER")
	f.store = v1.New(f.session)
	f.aim("DOCKER")
	return f
}

// aim changes the namespace that the import writes to.
func (f *fixture) aim(namespace string) {
	f.Helper()
	p := config.Driver{Groups: f.groups, Namespace: namespace, WaitTimeout: time.Minute}
	f.images = imagestest.Open(f, groups.New(f.client, groups.OptionsFor(p)), store.Options{Logger: slog.New(slog.DiscardHandler)}, images.Options{})
	f.target = NewTarget(f.images)
}

func (f *fixture) push(repo, tag string, img *v1test.Image) {
	f.Helper()
	v1test.Push(f.ctx, f, f.store, repo, tag, img)
}

// importer returns an importer that retries without pauses.
func (f *fixture) importer(opt Options) *Importer {
	im := New(f.store, f.target, opt)
	im.pause = time.Millisecond
	return im
}

func (f *fixture) selections(names ...string) (list []Selection) {
	f.Helper()
	for _, n := range names {
		s, err := ParseSelection(n)
		require.NoError(f, err)
		list = append(list, s)
	}
	return list
}

// run imports the selected names.
func (f *fixture) run(opt Options, names ...string) *Report {
	f.Helper()
	im := f.importer(opt)
	p, err := im.Plan(f.ctx, f.selections(names...))
	require.NoError(f, err)
	r, err := im.Run(f.ctx, p)
	require.NoError(f, err)
	progress := im.Progress()
	require.Equal(f, progress.Bytes, progress.BytesDone, "at the end nothing is left to be done")
	require.Equal(f, progress.Tags, progress.TagsDone)
	return r
}

// tag returns the result for a tag of the target.
func tag(t testing.TB, r *Report, to string) *Tag {
	t.Helper()
	i := slices.IndexFunc(r.Tags, func(t *Tag) bool { return t.To == to })
	require.GreaterOrEqual(t, i, 0, "%s is not in the report", to)
	return r.Tags[i]
}

func requireStatus(t testing.TB, r *Report, want map[string]Status) {
	t.Helper()
	got := make(map[string]Status)
	for _, t := range r.Tags {
		got[t.To] = t.Status
	}
	if !maps.Equal(want, got) {
		for _, tag := range r.Tags {
			t.Logf("%s: %s %s", tag.To, tag.Status, tag.Reason)
		}
	}
	require.Equal(t, want, got)
}

// pulled is an image as pulled by a client.
type pulled struct {
	mediaType string
	digest    digest.Digest
	manifest  schema2.Manifest // an OCI manifest has the same fields
	config    []byte
	image     ocispec.Image
	blobs     [][]byte // the layers' contents
	files     map[string]string
}

// pull pulls and verifies an image as a client does.
func (f *fixture) pull(name string) pulled {
	f.Helper()
	repo, tag := splitTag(name)
	m, err := f.images.Tagged(f.ctx, repo, tag)
	require.NoError(f, err)
	p := pulled{mediaType: m.MediaType, digest: m.Digest}
	require.NoError(f, json.Unmarshal(m.Content, &p.manifest))
	get := func(d ocispec.Descriptor) []byte {
		blob, err := f.images.Blob(f.ctx, repo, d.Digest)
		require.NoError(f, err)
		r := blob.Reader(f.ctx, 0, -1)
		defer r.Close()
		b, err := io.ReadAll(r)
		require.NoError(f, err)
		require.Equal(f, d.Digest, digest.FromBytes(b))
		require.Equal(f, d.Size, int64(len(b)))
		return b
	}
	p.config = get(p.manifest.Config)
	require.NoError(f, json.Unmarshal(p.config, &p.image))
	require.Len(f, p.image.RootFS.DiffIDs, len(p.manifest.Layers))
	p.files = make(map[string]string)
	for i, l := range p.manifest.Layers {
		blob := get(l)
		p.blobs = append(p.blobs, blob)
		zip, err := gzip.NewReader(bytes.NewReader(blob))
		require.NoError(f, err)
		plain, err := io.ReadAll(zip)
		require.NoError(f, err)
		require.Equal(f, p.image.RootFS.DiffIDs[i], digest.FromBytes(plain))
		v1test.Unpack(f.TB, bytes.NewReader(plain), p.files)
	}
	layers := 0
	for _, h := range p.image.History {
		if !h.EmptyLayer {
			layers++
		}
	}
	require.Equal(f, len(p.manifest.Layers), layers, "the history has one step for each layer")
	return p
}

// requireImage compares the pulled image with the pushed one.
func (f *fixture) requireImage(name string, img *v1test.Image) pulled {
	f.Helper()
	p := f.pull(name)
	require.Equal(f, img.Merged(), p.files, name)
	return p
}
