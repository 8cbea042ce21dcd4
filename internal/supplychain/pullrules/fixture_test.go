package pullrules

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	repository = "prod/app"
	day        = 24 * time.Hour

	typeBundle      = string(signaturetest.Bundle)
	typeInToto      = "application/vnd.in-toto+json"
	typeChartConfig = "application/vnd.cncf.helm.config.v1+json"
	typeChart       = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
)

// fixture is a registry with one rule, which requires a signature by release. The key of staging is
// trusted too, but the rule does not name it.
type fixture struct {
	*Checker
	t                *testing.T
	groups           *imagestest.MemStore
	release, staging *signaturetest.Signer
	trust            *signature.TrustStore
	rule             policy.PullRule
	ahead            time.Duration // how far the checker's clock is ahead
	serial           int           // makes content unique
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, groups: imagestest.NewMemStore(1), release: signaturetest.NewSigner(t), staging: signaturetest.NewSigner(t)}
	var err error
	f.trust, err = signature.New([]signature.Source{{Name: "staging", File: f.staging.KeyFile}, {Name: "release", File: f.release.KeyFile}})
	require.NoError(t, err)
	f.rule = policy.PullRule{Name: "production", Repositories: policy.Patterns{"prod/**"}, Signers: []string{"release"}, Enforce: true}
	f.restart(imagestest.NewStore(t, f.groups, images.Options{}))
	return f
}

// restart replaces the Checker with one that has empty caches.
func (f *fixture) restart(store *images.Store) {
	f.Checker = New(store, Options{Now: func() time.Time { return time.Now().Add(f.ahead) }})
	f.reload()
}

// reload applies changes of the fields rule and trust.
func (f *fixture) reload() {
	f.Configure(&policy.Rules{Access: &policy.Access{}, Pull: []policy.PullRule{f.rule}}, f.trust)
}

// verdict returns "" or the first violation of a pull by digest, as "status: reason".
func (f *fixture) verdict(m *images.Manifest) string {
	list := f.Check(f.t.Context(), Pull{Repository: repository, Manifest: m})
	if len(list) == 0 {
		return ""
	}
	return fmt.Sprintf("%s: %s", list[0].Status, list[0].Reason)
}

const unsigned = "refused: it is not signed by release"

func (f *fixture) blob(mediaType string, content []byte) v1.Descriptor {
	d := imagestest.PutBlob(f.t, f.images, repository, content)
	d.MediaType = mediaType
	return d
}

func (f *fixture) put(content []byte, tags ...string) *images.Manifest {
	f.t.Helper()
	m := imagestest.Put(f.t, f.images, repository, content, tags...)
	m.Content = content
	return m
}

// manifest returns a unique manifest. subject may be nil.
func (f *fixture) manifest(subject *images.Manifest, artifactType string, config v1.Descriptor, layers ...v1.Descriptor) []byte {
	f.serial++
	return imagestest.Image(f.t, config, func(m *v1.Manifest) {
		m.ArtifactType, m.Annotations = artifactType, map[string]string{"serial": fmt.Sprint(f.serial)}
		if subject != nil {
			d := imagestest.PointTo(subject)
			m.Subject = &d
		}
	}, layers...)
}

func (f *fixture) compress(content []byte) []byte {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, gzip.HuffmanOnly)
	require.NoError(f.t, err)
	_, err = w.Write(content)
	require.NoError(f.t, err)
	require.NoError(f.t, w.Close())
	return b.Bytes()
}

// config stores the configuration of an image whose file system consists of the given contents.
func (f *fixture) config(layers ...[]byte) v1.Descriptor {
	image := v1.Image{RootFS: v1.RootFS{Type: "layers"}}
	for _, layer := range layers {
		image.RootFS.DiffIDs = append(image.RootFS.DiffIDs, digest.FromBytes(layer))
	}
	content, err := json.Marshal(image)
	require.NoError(f.t, err)
	return f.blob(v1.MediaTypeImageConfig, content)
}

func (f *fixture) empty(mediaType string) v1.Descriptor { return f.blob(mediaType, []byte("{}")) }

func (f *fixture) image(tags ...string) *images.Manifest {
	root := registrytest.Tar("app", "")
	return f.put(f.manifest(nil, "", f.config(root), f.blob(v1.MediaTypeImageLayer, root)), tags...)
}

func (f *fixture) index(children ...*images.Manifest) *images.Manifest {
	f.serial++
	index := registrytest.IndexOf()
	index.Annotations = map[string]string{"serial": fmt.Sprint(f.serial)}
	for _, m := range children {
		index.Manifests = append(index.Manifests, imagestest.PointTo(m))
	}
	return f.put(registrytest.JSON(index.MediaType, index).Content)
}

func (f *fixture) attachBundle(subject *images.Manifest, bundle []byte) *images.Manifest {
	return f.put(f.manifest(subject, typeBundle, f.empty(v1.MediaTypeEmptyJSON), f.blob(typeBundle, bundle)))
}

func (f *fixture) sign(signer *signaturetest.Signer, m *images.Manifest) *images.Manifest {
	return f.attachBundle(m, signer.Bundle(imagestest.PointTo(m)))
}

// signLegacy stores signatures of m in cosign's legacy format, under the given tag.
func (f *fixture) signLegacy(m *images.Manifest, tag string, signers ...*signaturetest.Signer) *images.Manifest {
	var layers []v1.Descriptor
	var payloads [][]byte
	for _, signer := range signers {
		payload, annotations := signer.Legacy(imagestest.PointTo(m))
		layer := f.blob(signatures.TypeCosign, payload)
		layer.Annotations = annotations
		layers, payloads = append(layers, layer), append(payloads, payload)
	}
	return f.put(f.manifest(nil, "", f.config(payloads...), layers...), tag)
}

func signatureTag(m *images.Manifest) string { return images.DigestTag(m.Digest) + ".sig" }

// shape is a way to build a manifest that is attached to a subject, or pretends to be.
type shape struct {
	name         string
	isAttachment bool
	build        func(f *fixture, subject *images.Manifest) []byte
}

var statement = []byte(`{"_type":"https://in-toto.io/Statement/v1","predicate":"` + strings.Repeat("x", 600) + `"}`)

// realChart is the name of the only shape that "helm push" could have written.
const realChart = "a chart with an empty configuration"

// shapes lists the attachments that tools write, and content that some client would run or install.
var shapes = []shape{
	{"oras attach", true, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, "application/vnd.example.report", f.empty(v1.MediaTypeEmptyJSON), f.blob(v1.MediaTypeImageLayer, []byte("a report")))
	}},
	{"notation sign", true, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, "", f.empty(signatures.TypeNotation), f.blob(signatures.TypeNotationCOSE, []byte("\xd2\x84")))
	}},
	{"a BuildKit attestation", true, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "", f.config(statement), f.blob(typeInToto, statement))
	}},
	{"cosign attach sbom", true, func(f *fixture, _ *images.Manifest) []byte {
		sbom := []byte("SPDXVersion: SPDX-2.3\n")
		return f.manifest(nil, "", f.config(sbom), f.blob("text/spdx", sbom))
	}},

	{"an image with a subject", false, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, typeBundle, f.config(registrytest.Tar("app", "")), f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
	}},
	{"an image with an empty configuration", false, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, typeBundle, f.empty(v1.MediaTypeImageConfig), f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
	}},
	{"an image with a configuration of no particular type", false, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, typeBundle, f.empty("application/octet-stream"), f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
	}},
	{"an image whose configuration claims to be empty", false, func(f *fixture, s *images.Manifest) []byte {
		config := f.config(registrytest.Tar("app", ""))
		config.MediaType = v1.MediaTypeEmptyJSON
		return f.manifest(s, typeBundle, config, f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
	}},
	{"a Docker image with an empty configuration", false, func(f *fixture, s *images.Manifest) []byte {
		m := f.manifest(s, typeBundle, f.empty(v1.MediaTypeEmptyJSON), f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
		return bytes.Replace(m, []byte(v1.MediaTypeImageManifest), []byte("application/vnd.docker.distribution.manifest.v2+json"), 1)
	}},
	{"an image without layers", false, func(f *fixture, s *images.Manifest) []byte { return f.manifest(s, typeBundle, f.config()) }},
	{"an archive with the type of a signature", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "", f.config(registrytest.Tar("app", "")), f.blob(signatures.TypeCosign, registrytest.Tar("app", "")))
	}},
	{"an archive that begins like JSON", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "", f.config(registrytest.Tar(`{"a":1}`, "")), f.blob(typeInToto, registrytest.Tar(`{"a":1}`, "")))
	}},
	{"a compressed archive with the type of a statement", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "", f.empty(v1.MediaTypeImageConfig), f.blob(typeInToto, f.compress(registrytest.Tar("app", ""))))
	}},
	{"a statement followed by an archive", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "", f.config(), f.blob(typeInToto, statement), f.blob(typeInToto, registrytest.Tar("app", "")))
	}},
	{"a statement with a table of contents", false, func(f *fixture, _ *images.Manifest) []byte {
		layer := f.blob(typeInToto, statement)
		layer.Annotations = map[string]string{"io.github.containers.zstd-chunked.manifest-position": "600:1:1:1"}
		return f.manifest(nil, "", f.config(statement), layer)
	}},
	{"a statement with the configuration of a cached image", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "", f.config(registrytest.Tar("app", "")), f.blob(typeInToto, statement))
	}},
	{"a second list of layers", false, func(f *fixture, _ *images.Manifest) []byte {
		m := f.manifest(nil, "", f.config(), f.blob(typeInToto, statement))
		hidden, err := json.Marshal(f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
		require.NoError(f.t, err)
		return fmt.Appendf(m[:len(m)-1], `,"Layers":[%s]}`, hidden)
	}},
	{"an image with the artifact type of a chart", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, typeChartConfig, f.config(registrytest.Tar("app", "")), f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
	}},
	{"an image with all the media types of a chart", false, func(f *fixture, _ *images.Manifest) []byte {
		config := f.config(registrytest.Tar("app", ""))
		config.MediaType = typeChartConfig
		return f.manifest(nil, "", config, f.blob(typeChart, f.compress(registrytest.Tar("app", ""))))
	}},
	{realChart, false, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, typeBundle, f.empty(typeChartConfig), f.blob(typeChart, f.compress(registrytest.Tar("Chart.yaml", ""))))
	}},
	{"a chart whose configuration is a layer", false, func(f *fixture, s *images.Manifest) []byte {
		return f.manifest(s, typeBundle, f.empty(v1.MediaTypeEmptyJSON), f.empty(typeChartConfig), f.blob(typeChart, f.compress(registrytest.Tar("Chart.yaml", ""))))
	}},
	{"a chart whose manifest is a layer", false, func(f *fixture, s *images.Manifest) []byte {
		chart := f.manifest(nil, "", f.empty(typeChartConfig), f.blob(typeChart, f.compress(registrytest.Tar("Chart.yaml", ""))))
		return f.manifest(s, typeBundle, f.empty(v1.MediaTypeEmptyJSON), f.blob(v1.MediaTypeImageManifest, chart))
	}},
	{"an artifact without a subject", false, func(f *fixture, _ *images.Manifest) []byte {
		return f.manifest(nil, "application/vnd.example.module", f.empty(v1.MediaTypeEmptyJSON), f.blob("application/wasm", []byte("\x00asm")))
	}},
	{"an index whose image is stored as a blob", false, func(f *fixture, _ *images.Manifest) []byte {
		image := f.manifest(nil, "", f.config(registrytest.Tar("app", "")), f.blob(v1.MediaTypeImageLayer, registrytest.Tar("app", "")))
		return imagestest.Index(f.t, f.blob(v1.MediaTypeImageLayer, image))
	}},
}
