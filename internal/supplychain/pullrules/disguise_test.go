package pullrules

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestImageCannotEvadeTheScanAsAnArtifact(t *testing.T) {
	f := newSeverityFixture(t)
	f.rule.RequireScan = true
	f.reload()
	root := registrytest.Tar("app", "")
	gzipped := f.blob(v1.MediaTypeImageLayerGzip, f.compress(root))
	typed := func(mediaType string, d v1.Descriptor) v1.Descriptor { d.MediaType = mediaType; return d }
	attestation := func(layer []byte) []byte { return f.manifest(nil, "", f.config(root), f.blob(typeInToto, layer)) }
	// artifact has a configuration that lists the first layer as unpacked.
	artifact := func(configType string, unpacked []byte, layers ...[]byte) []byte {
		var list []v1.Descriptor
		for _, layer := range layers {
			list = append(list, f.blob("application/vnd.cncf.flux.content.v1.tar+gzip", layer))
		}
		return f.manifest(nil, "", typed(configType, f.config(slices.Concat([][]byte{unpacked}, layers[1:])...)), list...)
	}
	const flux, model = "application/vnd.cncf.flux.config.v1+json", "application/vnd.docker.ai.model.config.v0.1+json"
	program := registrytest.Tar("README", "", "app", "\x7fELF")
	sources := registrytest.Tar("app.yaml", "kind: Pod", "test.sh", "#!/bin/sh", "empty", "")
	weights := slices.Repeat([]byte("GGUF"), 200)
	extended := func(key string, value any) []byte {
		m := attestation(statement)
		return fmt.Appendf(m[:len(m)-1], `,%q:%s}`, key, registrytest.JSON("", value).Content)
	}
	for name, c := range map[string]struct {
		content []byte
		want    disguise
	}{
		"tar":                    {attestation(root), mislabelled},
		"gzip":                   {attestation(f.compress(root)), mislabelled},
		"zstd":                   {attestation([]byte("\x28\xb5\x2f\xfd")), mislabelled},
		"zstd, skippable frame":  {attestation([]byte("\x5a\x2a\x4d\x18")), mislabelled},
		"empty configuration":    {f.manifest(nil, "", f.empty(v1.MediaTypeImageConfig), gzipped), mislabelled},
		"relabelled config":      {f.manifest(nil, "", typed(typeChartConfig, f.config(root)), gzipped), mislabelled},
		"second list of layers":  {extended("Layers", []v1.Descriptor{gzipped}), ambiguous},
		"second configuration":   {extended("CONFIG", f.config()), ambiguous},
		"second digest of layer": {bytes.Replace(attestation(statement), []byte(`}]`), fmt.Appendf(nil, `,"Digest":%q}]`, gzipped.Digest), 1), ambiguous},

		"only artifact types":       {artifact(typeChartConfig, program, program), mislabelled},
		"compressed program":        {artifact(flux, program, f.compress(program)), mislabelled},
		"program in a later layer":  {artifact(flux, sources, f.compress(sources), program), mislabelled},
		"empty first layer":         {artifact(model, nil, nil, program), mislabelled},
		"base that a node may have": {artifact(model, program, weights, sources), mislabelled},
		"archive with another ID":   {artifact(flux, program, f.compress(sources)), mislabelled},

		"Flux artifact":  {artifact(flux, sources, f.compress(sources)), ""},
		"Docker's model": {artifact(model, weights, weights, sources), ""},
		"chart":          {f.manifest(nil, "", f.blob(typeChartConfig, []byte(`{"name":"a"}`)), typed(typeChart, gzipped)), ""},
		"build cache":    {f.manifest(nil, "", f.blob("application/vnd.buildkit.cacheconfig.v0", []byte(`{"layers":[]}`)), gzipped), ""},
		"model":          {f.manifest(nil, "", f.config(root), f.blob("application/vnd.ollama.image.model", weights)), ""},
		"files":          {f.manifest(nil, "application/vnd.example", f.empty(v1.MediaTypeEmptyJSON), gzipped), ""},
	} {
		m := f.put(c.content)
		if c.want == "" {
			assert.Empty(t, f.Check(t.Context(), Pull{Repository: repository, Tag: "1", Manifest: m}), name)
			continue
		}
		assert.Equal(t, "refused: it "+string(c.want), f.verdict(m), name)
		assert.Contains(t, f.verdict(f.index(m)), string(c.want), "%s in an index", name)
	}
	image := f.scanned(f.image())
	for _, s := range shapes {
		if s.isAttachment {
			assert.Empty(t, f.verdict(f.index(image, f.put(s.build(f, image)))), s.name)
		}
	}
}

func TestSourceArchiveIsLimited(t *testing.T) {
	for size, want := range map[int]bool{1 << 20: true, maxUnpackedArchive: false} {
		archive := append(registrytest.Tar("app.yaml", ""), make([]byte, size)...)
		var blob bytes.Buffer
		w, _ := gzip.NewWriterLevel(&blob, gzip.BestSpeed)
		_, err := w.Write(archive)
		require.NoError(t, errors.Join(err, w.Close()))
		examined := archive[:min(len(archive), maxUnpackedArchive)]
		assert.Equal(t, want, isSourceArchive(blob.Bytes(), digest.FromBytes(examined)), size)
	}
}

func TestEmbeddedPlatformMustBeStored(t *testing.T) {
	f := newSeverityFixture(t)
	image := registrytest.Image("app")
	inline, remote := image.Descriptor, image.Descriptor
	inline.Data = image.Content
	remote.URLs = []string{"https://elsewhere.example/manifest"}
	verdict := func(entries ...v1.Descriptor) string {
		return f.verdict(&images.Manifest{MediaType: v1.MediaTypeImageIndex, Digest: registrytest.JSON("", entries).Digest, Content: imagestest.Index(t, entries...)})
	}
	assert.Empty(t, verdict(image.Descriptor))
	assert.Contains(t, verdict(image.Descriptor, inline), string(external))
	assert.Contains(t, verdict(remote), string(external))
}
