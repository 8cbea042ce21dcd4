package transfer

import (
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

func TestChooseBases(t *testing.T) {
	type layers = []v1.Descriptor
	gz := func(name digest.Digest, kib int64) v1.Descriptor {
		return v1.Descriptor{MediaType: v1.MediaTypeImageLayerGzip, Digest: name, Size: kib << 10}
	}
	as := func(mediaType string, layer v1.Descriptor) v1.Descriptor {
		layer.MediaType = mediaType
		return layer
	}
	layer, kept := gz("new", 5000), gz("kept", 5000)
	for name, c := range map[string]struct {
		earlier, layers layers
		want            digest.Digest
	}{
		"same position":     {layers{gz("a", 5000), gz("b", 9000), gz("c", 5000)}, layers{kept, layer}, "b"},
		"closest size":      {layers{kept, gz("a", 9000), gz("b", 4000), gz("c", 7000)}, layers{layer, kept}, "b"},
		"unsuitable size":   {layers{gz("a", 1), gz("b", 9000)}, layers{layer}, "b"},
		"nothing dropped":   {layers{kept}, layers{kept, layer}, ""},
		"small layer":       {layers{gz("a", 1000)}, layers{gz("new", 1000)}, ""},
		"Docker's type":     {layers{as("application/vnd.docker.image.rootfs.diff.tar.gzip", gz("a", 5000))}, layers{layer}, "a"},
		"base is not gzip":  {layers{as(v1.MediaTypeImageLayerZstd, gz("a", 5000))}, layers{layer}, ""},
		"layer is not gzip": {layers{gz("a", 5000)}, layers{as(v1.MediaTypeImageLayer, layer)}, ""},
	} {
		require.Equal(t, c.want, chooseBases(c.earlier, c.layers)["new"].Digest, name)
	}
}
