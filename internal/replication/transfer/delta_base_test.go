package transfer

import (
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

func gzipLayer(name digest.Digest, step buildStep, kib int64) layer {
	return layer{Reference: images.Reference{MediaType: v1.MediaTypeImageLayerGzip, Digest: name, Size: kib << 10}, step: step}
}

func TestStoredBase(t *testing.T) {
	type image = []layer
	gz := gzipLayer
	as := func(mediaType string, l layer) layer {
		l.MediaType = mediaType
		return l
	}
	rebuilt := gz("new", "npm", 5000)
	rebuilt.place = place{1, 3}
	for name, c := range map[string]struct {
		earlier []image
		want    digest.Digest
	}{
		"same step":                {[]image{{gz("a", "apt", 5000)}, {gz("b", "npm", 9000)}}, "b"},
		"closest size of the step": {[]image{{gz("a", "npm", 9000)}, {gz("b", "npm", 4000)}}, "b"},
		"closest size":             {[]image{{gz("a", "", 4000), gz("b", "", 9000), gz("c", "", 7000)}}, "a"},
		"first of near sizes":      {[]image{{gz("a", "npm", 6000)}, {gz("b", "npm", 5400)}, {gz("c", "npm", 5000)}}, "b"},
		"same place":               {[]image{{gz("a", "", 5000), gz("b", "", 5100), gz("c", "", 5000)}}, "b"},
		"shifted places":           {[]image{{gz("a", "", 5000), gz("b", "", 5100)}}, "a"},
		"unsuitable size":          {[]image{{gz("a", "npm", 1), gz("b", "apt", 9000)}}, "b"},
		"evicted":                  {[]image{{gz("evicted", "npm", 5000)}, {gz("evicted", "npm", 5000), gz("b", "apt", 9000)}}, "b"},
		"still in the image":       {[]image{{gz("kept", "npm", 5000)}}, ""},
		"Docker's type":            {[]image{{as("application/vnd.docker.image.rootfs.diff.tar.gzip", gz("a", "", 5000))}}, "a"},
		"not gzip":                 {[]image{{as(v1.MediaTypeImageLayerZstd, gz("a", "npm", 5000))}}, ""},
	} {
		s := baseSearch{layer: rebuilt, siblings: map[digest.Digest]bool{"new": true, "kept": true}}
		for rank, layers := range c.earlier {
			for i, l := range layers {
				l.rank = rank
				l.place = place{i, len(layers)}
				s.earlier = append(s.earlier, l)
			}
		}
		var got digest.Digest
		if base := s.storedBase(func(d digest.Digest) bool { return d != "evicted" }); base != nil {
			got = base.Digest
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestBuildSteps(t *testing.T) {
	step := func(createdBy string) buildStep {
		return buildSteps([]v1.History{{CreatedBy: "ENV A=b", EmptyLayer: true}, {CreatedBy: createdBy}}, 1)[0]
	}
	require.Equal(t, step("#(nop) COPY dir:9f86d081 in /app"), step("#(nop) COPY dir:c3ab8ff1 in /app"))
	require.Equal(t, step("RUN |2 COMMIT=b701d6 VERSION=v1.9.0 make"), step("RUN |2 COMMIT=2f42ec VERSION=v1.10.2 make"))
	require.NotEqual(t, step("RUN |1 APP=web make"), step("RUN |1 APP=api make"))
	require.Equal(t, []buildStep{"", ""}, buildSteps([]v1.History{{CreatedBy: "RUN make"}}, 2))
}
