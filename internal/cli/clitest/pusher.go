package clitest

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Stored creates and fills a data directory with the given groups, without starting a registry, and
// returns a configuration file for it.
func Stored(t *testing.T, groups string, before func(p *Pusher)) (file string) {
	t.Helper()
	site := NewSite(t, "")
	site.Configure("sync: none", "sync: none, groups: "+groups)
	FillStorage(t, servertest.Load(t, site.File()).Storage, before)
	return site.File()
}

// TagsIn returns the tags in an OCI layout.
func TagsIn(t *testing.T, dir string) (tags []string) {
	t.Helper()
	index := registrytest.Decode[v1.Index](t, filetest.Read(t, filepath.Join(dir, v1.ImageIndexFile)))
	for _, m := range index.Manifests {
		tags = append(tags, m.Annotations[v1.AnnotationRefName])
	}
	return tags
}

// NewStore creates a store, including the cursors that record how far garbage collection has got,
// as the first start of a registry does. Without the cursors, each maintenance command would send a
// query for every hour since timescale.Epoch.
func NewStore(t *testing.T, p config.Parameters) {
	t.Helper()
	opened, closeStorage := servertest.OpenStorage(t, p)
	defer closeStorage()
	imagestest.CollectedUntil(t, opened.Store(), time.Now())
}

// WithImageStore opens the image store in a data directory with the given clock, and calls do.
func WithImageStore(t *testing.T, dir string, now func() time.Time, trace kv.Tracer, do func(*images.Store)) {
	t.Helper()
	settings := servertest.Default(t, dir)
	settings.Storage.Sync = "none"
	s, closeStorage := servertest.OpenStorage(t, settings.Storage)
	defer closeStorage()
	groups := groups.New(s.Client, groups.OptionsFor(settings.Storage.Driver))
	groups.Trace(trace)
	files, err := store.New(groups, store.Options{Now: now})
	require.NoError(t, err)
	defer func() { require.NoError(t, files.Close()) }()
	store, err := images.New(files, images.Options{Now: now})
	require.NoError(t, err)
	do(store)
}

// FillStorage opens the storage, and calls fill before closing it.
func FillStorage(t *testing.T, p config.Parameters, fill func(*Pusher)) {
	t.Helper()
	opened, closeStorage := servertest.OpenStorage(t, p)
	defer closeStorage()
	fill(&Pusher{t, servertest.Images(t, opened)})
}

// MakeStore creates a store without any images.
func MakeStore(t *testing.T) (dir string) {
	dir = filepath.Join(t.TempDir(), "data")
	NewStore(t, servertest.Default(t, dir).Storage)
	return dir
}

// InStore runs a command on the registry in a directory.
func InStore(t *testing.T, dir string, args ...string) string {
	t.Helper()
	return MustRun(t, append(args, "--config", filepath.Join(dir, "registry.yml"))...).Out
}

// Pusher pushes images directly into a store.
type Pusher struct {
	T     *testing.T
	Store *images.Store
}

func (p *Pusher) Blob(repository, content string) v1.Descriptor {
	d := digest.FromString(content)
	_, err := p.Store.PutBlob(p.T.Context(), repository, strings.NewReader(content), d, "")
	require.NoError(p.T, err)
	return v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: int64(len(content))}
}

func (p *Pusher) Put(repository, tag, by string, manifest any) v1.Descriptor {
	content, err := json.Marshal(manifest)
	require.NoError(p.T, err)
	put := images.PutManifest{Content: content, By: by}
	if tag != "" {
		put.Tags = []string{tag}
	}
	m, err := p.Store.PutManifest(p.T.Context(), repository, put)
	require.NoError(p.T, err)
	return v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size}
}

// Image pushes an image whose layer no other image shares.
func (p *Pusher) Image(repository, tag, by, layer string, subject *v1.Descriptor) v1.Descriptor {
	config := p.Blob(repository, "{}")
	config.MediaType = v1.MediaTypeImageConfig
	m := registrytest.ManifestOf(config, p.Blob(repository, layer))
	m.Subject = subject
	if subject != nil {
		m.ArtifactType = "application/vnd.example.signature"
	}
	return p.Put(repository, tag, by, m)
}

func (p *Pusher) Delete(repository string, d v1.Descriptor, by string) {
	require.NoError(p.T, imagestest.DeleteManifest(p.T.Context(), p.Store, repository, d.Digest, by))
}

// TranscriptRules is the policy of the registries in the transcripts.
const TranscriptRules = `
policy:
  immutable:
    - {name: releases, repositories: ["team/**"], tags: ["v[0-9]*"]}
  retention:
    - {name: nightly, repositories: ["ci/**"], tags: ["nightly-*"], newest: 2}
`

// Stopped creates and fills a store without starting a registry. It returns the directory that
// holds the configuration, registry.yml.
func Stopped(t *testing.T, before func(p *Pusher)) (dir string, settings *config.Settings) {
	site := NewSite(t, TranscriptRules)
	site.Configure("storage: {", "storage: {delete: {enabled: true}, ")
	settings = servertest.Load(t, site.File())
	FillStorage(t, settings.Storage, func(p *Pusher) {
		imagestest.CollectedUntil(t, p.Store.DB().Records(), time.Now())
		before(p)
	})
	return site.Dir, settings
}

// Serving is like Stopped, but also runs the registry until the test ends.
func Serving(t *testing.T, before func(p *Pusher)) (dir string) {
	dir, _ = ServingAt(t, before)
	return dir
}

// ServingAt is like Serving, but also returns the registry's URL.
func ServingAt(t *testing.T, before func(p *Pusher)) (dir, url string) {
	dir, settings := Stopped(t, before)
	return dir, servertest.Start(t, settings).URL()
}
