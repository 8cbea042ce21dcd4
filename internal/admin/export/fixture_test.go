package export

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	debug.SetGCPercent(400)
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent(), goleak.IgnoreAnyFunction("github.com/docker/go-events.(*Broadcaster).run")) // Distribution never stops this goroutine
}

// open returns an image store on the given groups.
func open(t testing.TB, groups *kvtest.Mem, opt images.Options) *images.Store {
	t.Helper()
	return imagestest.Open(t, groups, store.Options{Logger: slog.New(slog.DiscardHandler)}, opt)
}

// registry returns a registry without images.
func registry(t testing.TB) *images.Store {
	t.Helper()
	return open(t, kvtest.NewMem(1), images.Options{})
}

// pusher pushes to a registry as clients do.
type pusher struct {
	t          testing.TB
	store      *images.Store
	repository string
}

func (p pusher) blob(content string) v1.Descriptor {
	p.t.Helper()
	d := digest.FromString(content)
	_, err := p.store.PutBlob(p.t.Context(), p.repository, strings.NewReader(content), d, "anna")
	require.NoError(p.t, err)
	return v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: int64(len(content))}
}

func (p pusher) put(manifest any, tags ...string) v1.Descriptor {
	p.t.Helper()
	content, err := json.Marshal(manifest)
	require.NoError(p.t, err)
	m, err := p.store.PutManifest(p.t.Context(), p.repository, images.PutManifest{Content: content, Tags: tags, By: "anna"})
	require.NoError(p.t, err)
	return v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size}
}

// image pushes an image with one layer. With a subject, it pushes a signature instead.
func (p pusher) image(layer string, subject *v1.Descriptor, tags ...string) v1.Descriptor {
	p.t.Helper()
	m := image(p.blob(`{"os":"linux"}`), p.blob(layer))
	if m.Subject = subject; subject != nil {
		m.ArtifactType = "application/vnd.example.signature"
	}
	return p.put(m, tags...)
}

func image(config v1.Descriptor, layers ...v1.Descriptor) v1.Manifest {
	config.MediaType = v1.MediaTypeImageConfig
	return registrytest.ManifestOf(config, layers...)
}

// contents is everything that clients can see of a registry, by repository: the tags, and each
// manifest with its bytes, referrers, and blobs.
type contents map[string]repository

type repository struct {
	Tags      map[string]digest.Digest
	Manifests map[digest.Digest]manifest
}

type manifest struct {
	MediaType string
	Content   string
	Blobs     []digest.Digest // the blobs that were read completely
	Referrers []digest.Digest
}

// contentsOf reads everything reachable from the tags and from the given untagged manifests.
func contentsOf(t testing.TB, s *images.Store, untagged ...v1.Descriptor) contents {
	t.Helper()
	ctx := t.Context()
	all := contents{}
	names, more, err := s.Repositories(ctx, "", 1000)
	require.NoError(t, err)
	require.False(t, more)
	for _, name := range names {
		r := repository{map[string]digest.Digest{}, map[digest.Digest]manifest{}}
		tags, more, err := s.Tags(ctx, name, "", 1000)
		require.NoError(t, err)
		require.False(t, more)
		for _, tag := range tags {
			now, err := s.Tag(ctx, name, tag)
			require.NoError(t, err)
			r.Tags[tag] = now.Digest
			r.read(t, s, name, now.Digest)
		}
		for _, d := range untagged {
			if _, err := s.Manifest(ctx, name, d.Digest); !errors.Is(err, images.ErrManifestUnknown) {
				r.read(t, s, name, d.Digest)
			}
		}
		all[name] = r
	}
	return all
}

func (r repository) read(t testing.TB, s *images.Store, name string, d digest.Digest) {
	t.Helper()
	ctx := t.Context()
	if _, known := r.Manifests[d]; known {
		return
	}
	m, err := s.Manifest(ctx, name, d)
	require.NoError(t, err, "%s@%s", name, d)
	seen := manifest{MediaType: m.MediaType, Content: string(m.Content)}
	r.Manifests[d] = seen
	_, references, err := s.References(m.Content, m.MediaType)
	require.NoError(t, err)
	for _, ref := range references {
		if ref.Manifest {
			if _, err := s.Manifest(ctx, name, ref.Digest); err == nil {
				r.read(t, s, name, ref.Digest)
			}
			continue
		}
		require.Equal(t, ref.Digest, ref.Digest.Algorithm().FromBytes(imagestest.ReadBlob(t, s, name, ref.Digest)))
		seen.Blobs = append(seen.Blobs, ref.Digest)
	}
	referrers, _, err := s.Referrers(ctx, name, d, "", "", 1000)
	require.NoError(t, err)
	for _, ref := range referrers {
		seen.Referrers = append(seen.Referrers, ref.Digest)
		r.read(t, s, name, ref.Digest)
	}
	slices.Sort(seen.Referrers)
	r.Manifests[d] = seen
}

// runImport imports a source, and fails the test on a storage error.
func runImport(t testing.TB, source importer.Source, target *images.Store, opt importer.Options) *importer.Report {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	report, err := importer.New(source, target, opt).Run(ctx)
	require.NoError(t, err)
	require.True(t, report.Complete)
	return report
}

func openSource(t testing.TB, name string) importer.Source {
	t.Helper()
	s, err := Open(t.Context(), name)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// layout is an OCI layout written by the test, standing in for the layouts that other programs
// write.
type layout struct {
	t       testing.TB
	dir     string
	entries []v1.Descriptor
}

func newLayout(t testing.TB, dir string) *layout {
	t.Helper()
	require.NoError(t, os.MkdirAll(dir, 0o755))
	l := &layout{t: t, dir: dir}
	l.write(v1.ImageLayoutFile, `{"imageLayoutVersion":"1.0.0"}`)
	return l
}

func (l *layout) write(name, content string) {
	l.t.Helper()
	name = filepath.Join(l.dir, name)
	require.NoError(l.t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(l.t, os.WriteFile(name, []byte(content), 0o600))
}

func blobPath(d digest.Digest) string { return "blobs/" + d.Algorithm().String() + "/" + d.Encoded() }

func (l *layout) blob(content string) v1.Descriptor {
	l.t.Helper()
	d := digest.FromString(content)
	l.write(blobPath(d), content)
	return v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: int64(len(content))}
}

// manifest adds a manifest, given as raw content or as a value to encode.
func (l *layout) manifest(m any, algorithm digest.Algorithm, names ...string) v1.Descriptor {
	l.t.Helper()
	content, ok := m.(string)
	if !ok {
		content = encode(l.t, m)
	}
	d := algorithm.FromString(content)
	l.write(blobPath(d), content)
	x := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: d, Size: int64(len(content))}
	if strings.Contains(content, `"manifests"`) {
		x.MediaType = v1.MediaTypeImageIndex
	}
	if len(names) == 0 {
		l.entries = append(l.entries, x)
	}
	for _, name := range names {
		tagged := x
		tagged.Annotations = map[string]string{v1.AnnotationRefName: name}
		l.entries = append(l.entries, tagged)
	}
	l.write(v1.ImageIndexFile, encode(l.t, registrytest.IndexOf(l.entries...)))
	return x
}

// problems returns the reasons in a report, keyed by the affected image.
func problems(r *importer.Report) map[string]string {
	all := make(map[string]string)
	for _, p := range r.Problems {
		name := p.Repository
		if p.Tag != "" {
			name += ":" + p.Tag
		}
		all[name] = strings.TrimSpace(all[name] + " " + p.Reason)
	}
	return all
}

func keys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
