package download

import (
	"io"
	"math/rand/v2"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}

// The sizes include the edges of a block, and the first that needs more than 11 octal digits.
func TestArchiveHasItsAnnouncedSize(t *testing.T) {
	sizes := []int64{0, 1, 511, 512, 513, 8<<30 - 1, 8 << 30}
	zeros := make([]byte, 1<<20)
	random := rand.New(rand.NewPCG(1, 2))
	blob := func() v1.Descriptor {
		i := random.IntN(len(sizes))
		return v1.Descriptor{Digest: digest.FromBytes(zeros[:i]), Size: sizes[i]}
	}
	for range 100 {
		m := &images.Manifest{Content: zeros[:random.IntN(2000)]}
		m.Digest = digest.FromString("manifest")
		doc := &db.Document{Config: new(blob())}
		for range random.IntN(5) {
			doc.Layers = append(doc.Layers, blob())
		}
		a, err := newArchive("registry.example.com/app:1", m, doc)
		require.NoError(t, err)
		var written byteCounter
		require.NoError(t, a.write(&written, func(w io.Writer, d v1.Descriptor) (err error) {
			for left := d.Size; left > 0 && err == nil; left -= int64(len(zeros)) {
				_, err = w.Write(zeros[:min(left, int64(len(zeros)))])
			}
			return err
		}))
		require.EqualValues(t, a.size(), written)
	}
}
