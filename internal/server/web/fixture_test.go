package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/download"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// site is a Handler on an in-memory image store.
type site struct {
	t       testing.TB
	storage countingStore
	images  *images.Store
	handler *Handler
	people  *fakeSessions
	log     *bytes.Buffer
	ago     atomic.Int64 // how far the store's clock is behind, in nanoseconds
	// signer makes fill sign most images. Without it, their signatures are invalid.
	signer *signaturetest.Signer
	// describe returns the description for the images of a repository. It may be nil.
	describe func(repository string) string
}

// fakeSessions is a session store that returns the viewer chosen by the test.
type fakeSessions struct {
	viewer access.Viewer
	issuer string // the issuer with sign-in; the default is "Example"
}

func (p *fakeSessions) Viewer(*http.Request) *access.Viewer { v := p.viewer; return &v }

func (p *fakeSessions) Providers(*http.Request) []access.Provider {
	return []access.Provider{{Name: cmp.Or(p.issuer, "Example"), URL: "login/example"}}
}

func (p *fakeSessions) Logout(http.ResponseWriter, *http.Request) error {
	p.viewer = access.Viewer{May: func(string, string) bool { return false }}
	return nil
}

func (p *fakeSessions) Login(_ http.ResponseWriter, _ *http.Request, name, password string) error {
	if name != "alice" || password != "secret" {
		return fmt.Errorf("the name or the password is wrong")
	}
	p.viewer = everything("alice")
	return nil
}

// everything returns a viewer with all permissions.
func everything(name string) access.Viewer {
	return access.Viewer{Name: name, May: func(string, string) bool { return true }, Admin: true}
}

func newSite(t testing.TB, change ...func(*Options)) *site { return newSiteOfAge(t, 0, change...) }

// newOldSite returns a site for tests that push in the past, as site.fill does. Some of its pages
// are slower, because they look for reviews in every hour since the storage was created.
func newOldSite(t testing.TB, change ...func(*Options)) *site {
	return newSiteOfAge(t, 91*24*time.Hour, change...)
}

func newSiteOfAge(t testing.TB, age time.Duration, change ...func(*Options)) *site {
	s := &site{t: t, people: &fakeSessions{viewer: everything("alice")}, log: new(bytes.Buffer)}
	s.storage.Mem = kvtest.NewMem(1)
	now := func() time.Time { return time.Now().Add(-time.Duration(s.ago.Load())) }
	records, err := store.New(&s.storage, store.Options{ChunkSize: 4 << 20, Now: now})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	s.ago.Store(int64(age))
	imagestest.CollectedUntil(t, records, now())
	s.ago.Store(0)
	s.images, err = images.New(records, images.Options{Now: now})
	require.NoError(t, err)
	opt := Options{Images: s.images, Collector: gc.New(s.images, gc.Options{}), Usage: usage.New(s.images), Sessions: s.people, Host: "registry.example.com", Version: "1.2.3", Logger: slog.New(slog.NewTextHandler(s.log, nil))}
	opt.PublicURL = func(*http.Request) *url.URL { return &url.URL{Scheme: "https", Host: opt.Host} }
	opt.Running.Store = s.images
	opt.Exceptions = s.images
	opt.PullCounts = pullcounts.New(s.images)
	opt.Mirror.Store = s.images
	opt.Commands.Store = s.images
	opt.Copier = &copier.Copier{API: api.New(s.images, api.Options{}), Images: s.images, PullRules: pullrules.New(s.images, pullrules.Options{})}
	opt.Downloader = &download.Downloader{API: opt.Copier.API, Logger: opt.Logger}
	opt.SetDismissed = func(context.Context, string, bool) (bool, error) { return true, nil }
	opt.Scans, opt.Search = scans.New(s.images), search.New(s.images, search.Options{})
	opt.ScanQueue = scanwait.New(s.images, scanwait.Options{})
	opt.ReadRunning = func(ctx context.Context) (*running.List, error) { return running.Read(ctx, s.images) }
	for _, f := range change {
		f(&opt)
	}
	s.handler = New(opt)
	t.Cleanup(s.handler.Close)
	return s
}

// get returns a page's status and body.
func (s *site) get(path string, header ...string) (int, string) {
	header = append([]string{"Accept", "text/html"}, header...)
	w := registrytest.Record(s.handler, http.MethodGet, path, nil, header...)
	return w.Code, w.Body.String()
}

// expect requires a page to have the given status, and returns its body.
func (s *site) expect(want int, path string, header ...string) string {
	s.t.Helper()
	status, body := s.get(path, header...)
	require.Equal(s.t, want, status, "GET %s: %s", path, body)
	return body
}

// view reads the JSON of a page.
func (s *site) view(path string, v any) {
	s.t.Helper()
	body := s.expect(http.StatusOK, path, "Accept", "application/json")
	require.NoError(s.t, json.Unmarshal([]byte(body), v), body)
}

func (s *site) blob(repository string, content []byte, mediaType string) v1.Descriptor {
	s.t.Helper()
	d := digest.FromBytes(content)
	_, err := s.images.PutBlob(s.t.Context(), repository, bytes.NewReader(content), d, "ci")
	require.NoError(s.t, err)
	return v1.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(content))}
}

func (s *site) put(repository string, manifest any, by string, tags ...string) v1.Descriptor {
	s.t.Helper()
	content, err := json.Marshal(manifest)
	require.NoError(s.t, err)
	m, err := s.images.PutManifest(s.t.Context(), repository, images.PutManifest{Content: content, Digest: digest.FromBytes(content), Tags: tags, By: by})
	require.NoError(s.t, err)
	return v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size}
}

// image pushes an image with the given layers.
func (s *site) image(repository, by string, platform v1.Platform, commands []string, layers [][]byte, tags ...string) v1.Descriptor {
	s.t.Helper()
	created := testsBegan.Add(-time.Hour)
	config := v1.Image{Created: &created, Platform: platform, Config: v1.ImageConfig{
		Entrypoint: []string{"/usr/bin/app"}, Cmd: []string{"--listen", ":8080"}, Env: []string{"PATH=/usr/local/bin:/usr/bin:/bin", "LANG=C.UTF-8"},
		ExposedPorts: map[string]struct{}{"8080/tcp": {}}, User: "65532", Labels: map[string]string{v1.AnnotationSource: "https://git.example.com/" + repository},
	}}
	if s.describe != nil {
		config.Config.Labels[v1.AnnotationDescription] = s.describe(repository)
	}
	m := registrytest.ManifestOf(v1.Descriptor{})
	for i, layer := range layers {
		config.History = append(config.History, v1.History{CreatedBy: commands[i]})
		m.Layers = append(m.Layers, s.blob(repository, layer, v1.MediaTypeImageLayerGzip))
	}
	config.History = append(config.History, v1.History{CreatedBy: "ENTRYPOINT [\"/usr/bin/app\"]", EmptyLayer: true})
	content, err := json.Marshal(config)
	require.NoError(s.t, err)
	m.Config = s.blob(repository, content, v1.MediaTypeImageConfig)
	d := s.put(repository, m, by, tags...)
	d.Platform = &platform
	return d
}

// refer attaches an artifact to a manifest.
func (s *site) refer(repository string, subject v1.Descriptor, artifactType, content string) v1.Descriptor {
	subject.Platform = nil
	m := registrytest.ManifestOf(s.blob(repository, []byte("{}"), v1.MediaTypeEmptyJSON), s.blob(repository, []byte(content), artifactType))
	m.ArtifactType = artifactType
	m.Subject = &subject
	m.Annotations = map[string]string{v1.AnnotationCreated: time.Now().Add(-time.Duration(s.ago.Load())).UTC().Format(time.RFC3339)}
	return s.put(repository, m, "ci")
}

// spdx returns an SBOM that lists the given version of zlib.
func spdx(zlib string) string {
	return fmt.Sprintf(`{"spdxVersion":"SPDX-2.3","packages":[
		{"name":"zlib","versionInfo":%q,"licenseDeclared":"Zlib","externalRefs":[{"referenceType":"purl","referenceLocator":"pkg:deb/debian/zlib@1"}]},
		{"name":"ca-certificates","versionInfo":"20250419","licenseDeclared":"MPL-2.0 AND GPL-2.0-or-later"},
		{"name":"tini","versionInfo":"0.19.0-1+b3","licenseDeclared":"MIT"}]}`, zlib)
}

// attest pushes an attestation of an image, as BuildKit does, and returns its entry for the index.
func (s *site) attest(repository string, image v1.Descriptor, statements map[string]string) v1.Descriptor {
	m := registrytest.ManifestOf(s.blob(repository, []byte("{}"), v1.MediaTypeEmptyJSON))
	m.ArtifactType = "application/vnd.docker.attestation.manifest.v1+json"
	m.Subject = &v1.Descriptor{MediaType: image.MediaType, Digest: image.Digest, Size: image.Size}
	for predicateType, predicate := range statements {
		layer := s.blob(repository, fmt.Appendf(nil, `{"_type":"https://in-toto.io/Statement/v1","predicateType":%q,"predicate":%s}`, predicateType, predicate), "application/vnd.in-toto+json")
		layer.Annotations = map[string]string{"in-toto.io/predicate-type": predicateType}
		m.Layers = append(m.Layers, layer)
	}
	d := s.put(repository, m, "ci")
	d.Platform = &v1.Platform{OS: "unknown", Architecture: "unknown"}
	d.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": string(image.Digest)}
	return d
}

// bundle returns a Sigstore bundle, as cosign attaches it, with a statement of the given type.
func bundle(predicateType string) string {
	statement := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, `{"_type":"https://in-toto.io/Statement/v1","predicateType":%q}`, predicateType))
	return fmt.Sprintf(`{"mediaType":%q,"verificationMaterial":{},"dsseEnvelope":{"payload":%q,"payloadType":"application/vnd.in-toto+json","signatures":[{"sig":"MEUCIQ=="}]}}`, bundleType, statement)
}

// cosignPredicate is the predicate type of a cosign signature.
const cosignPredicate = "https://sigstore.dev/cosign/sign/v1"

const bundleType = "application/vnd.dev.sigstore.bundle.v0.3+json"

var (
	amd64 = v1.Platform{OS: "linux", Architecture: "amd64"}
	arm64 = v1.Platform{OS: "linux", Architecture: "arm64"}
)

// fill pushes a typical team's images: signed two-platform services with SBOMs, shared base images,
// charts, and a few deletions. The base layer is the largest, and has baseSize bytes.
func (s *site) fill(repositories, baseSize int) {
	random, noise := rand.New(rand.NewPCG(1, 2)), rand.NewChaCha8([32]byte{})
	bytesOf := func(n int) []byte {
		b := make([]byte, n)
		_, _ = noise.Read(b) // never fails
		return b
	}
	base := bytesOf(baseSize)
	commands := []string{"/bin/sh -c #(nop) ADD file:5b1a in / ", "RUN /bin/sh -c apt-get update && apt-get install -y --no-install-recommends ca-certificates tini && rm -rf /var/lib/apt/lists/* # buildkit", "COPY /out/app /usr/bin/app # buildkit"}
	teams := []string{"shop", "shop", "shop", "platform", "platform", "data", "mobile/android", "home/alice"}
	services := []string{"checkout", "frontend", "search", "payments", "invoices", "stock", "images", "mail", "reports", "login", "gateway", "queue", "ingest", "scheduler"}
	authors := []string{"ci-shop", "ci-platform", "alice", "bob"}
	const versions = 5
	for n := range versions * repositories {
		// Spread the pushes over the last 90 days, so that they become more frequent towards the
		// present.
		left := 1 - float64(n)/float64(versions*repositories)
		s.ago.Store(int64(left * left * 90 * 24 * float64(time.Hour)))
		i, version := n*7%repositories, n/repositories
		if i%versions < version {
			continue
		}
		repository := teams[i%len(teams)] + "/" + services[(i/2)%len(services)]
		if i >= len(services) {
			repository += fmt.Sprintf("-%d", i/len(services))
		}
		by := authors[i%len(authors)]
		var children []v1.Descriptor
		for _, platform := range []v1.Platform{amd64, arm64} {
			children = append(children, s.image(repository, by, platform, commands, [][]byte{base, bytesOf(baseSize/14 + random.IntN(baseSize/3)), bytesOf(baseSize/28 + random.IntN(baseSize/5))}))
		}
		if i%2 == 1 {
			for _, image := range children {
				children = append(children, s.attest(repository, image, map[string]string{
					"https://spdx.dev/Document":      spdx(fmt.Sprintf("1.%d", version)),
					"https://slsa.dev/provenance/v1": fmt.Sprintf(`{"buildDefinition":{"externalParameters":{"configSource":{"uri":"https://git.example.com/%s.git","digest":{"sha1":"%040x"}}}},"runDetails":{"builder":{"id":"https://ci.example.com/runs/%d"}}}`, repository, random.Uint64(), n),
				}))
			}
		}
		tags := []string{fmt.Sprintf("1.%d.%d", i%9, version), "latest"}
		document := registrytest.IndexOf(children...)
		document.Annotations = map[string]string{v1.AnnotationRevision: fmt.Sprintf("%x", random.Uint64())}
		index := s.put(repository, document, by, tags...)
		if s.signer != nil && i%11 != 5 {
			s.refer(repository, index, bundleType, string(s.signer.Bundle(index)))
		} else if s.signer == nil && i%2 == 0 {
			s.refer(repository, index, bundleType, bundle(cosignPredicate))
		}
		if i%2 == 0 {
			s.refer(repository, index, "application/spdx+json", spdx(fmt.Sprintf("1.%d", version)))
		}
		if i%7 == 3 {
			name := "charts/" + services[(i/2)%len(services)]
			config := s.blob(name, []byte(`{"name":"chart","version":"0.9.3"}`), "application/vnd.cncf.helm.config.v1+json")
			chart := s.blob(name, bytesOf(6000), "application/vnd.cncf.helm.chart.content.v1.tar+gzip")
			s.put(name, registrytest.ManifestOf(config, chart), by, "0.9.3")
		}
		if s.ago.Load() < int64(20*time.Hour) && version > 0 && i%3 > 0 {
			_, err := imagestest.AsAdmin(s.images, "bob").RemoveImage(s.t.Context(), images.RemoveImage{Repository: repository, Tag: fmt.Sprintf("1.%d.0", i%9)})
			require.NoError(s.t, err)
		}
	}
	s.ago.Store(0)
}

// testsBegan gives all images the same build time, even if the minute changes during a test.
var testsBegan = time.Now()
