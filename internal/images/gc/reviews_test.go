package gc_test

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// For every kind of image, garbage collection keeps everything that the image refers to, and
// removes all of it after the image is deleted. This is true for any digest algorithm, and however
// images share blobs.
func TestReviewOfAllKindsOfImages(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	type made struct {
		kept, gone []*db.Manifest
		blobs      []digest.Digest // blobs used only by deleted images
	}
	put := func(a *imagestest.Registry, tag string, content []byte, d digest.Digest) *db.Manifest {
		m, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: content, Digest: d, Tags: []string{tag}})
		require.NoError(t, err)
		return m
	}
	for name, make := range map[string]func(a *imagestest.Registry) made{
		"sha512, sha384, and mixed": func(a *imagestest.Registry) (m made) {
			for i, algorithm := range []digest.Algorithm{digest.SHA512, digest.SHA384} {
				config := imagestest.PutBlobAs(t, a.Store, "r", algorithm, []byte("{}"))
				layer := imagestest.PutBlobAs(t, a.Store, "r", algorithm, imagestest.Random(200_000, uint64(i)))
				own := imagestest.PutBlobAs(t, a.Store, "r", algorithm, imagestest.Random(200_000, uint64(10+i)))
				kept := imagestest.Image(t, config, nil, layer, imagestest.PutBlob(t, a.Store, "r", imagestest.Random(1000, 20)))
				m.kept = append(m.kept, put(a, fmt.Sprint("kept", i), kept, algorithm.FromBytes(kept)))
				gone := imagestest.Image(t, config, nil, layer, own)
				m.gone = append(m.gone, put(a, fmt.Sprint("gone", i), gone, algorithm.FromBytes(gone)))
				m.blobs = append(m.blobs, own.Digest)
			}
			return m
		},
		"referrers of a manifest named by sha512": func(a *imagestest.Registry) (m made) {
			config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
			for i, list := range []*[]*db.Manifest{&m.kept, &m.gone} {
				content := imagestest.Image(t, config, nil, imagestest.PutBlob(t, a.Store, "r", imagestest.Random(100, uint64(i))))
				subject := put(a, fmt.Sprint("v", i), content, digest.SHA512.FromBytes(content))
				referrer := imagestest.Attach(t, a.Store, "r", subject, "signature")
				*list = append(*list, subject, referrer, imagestest.Attach(t, a.Store, "r", referrer, "signature"))
			}
			m.blobs = []digest.Digest{digest.FromBytes(imagestest.Random(100, 1))}
			return m
		},
		"nested indexes": func(a *imagestest.Registry) (m made) {
			shared, own := imagestest.PutImage(t, a.Store, "r", 1), imagestest.PutImage(t, a.Store, "r", 2)
			kept := imagestest.PutIndex(t, a.Store, "r", "kept", imagestest.PutIndex(t, a.Store, "r", "inner", shared))
			inner := imagestest.PutIndex(t, a.Store, "r", "unnamed", own)
			require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "unnamed", ""))
			gone := imagestest.PutIndex(t, a.Store, "r", "gone", inner, shared)
			return made{kept: []*db.Manifest{kept, shared}, gone: []*db.Manifest{gone, inner, own}, blobs: []digest.Digest{digest.FromBytes(imagestest.Random(1000, 1_000_002))}}
		},
		"a config that is a layer elsewhere": func(a *imagestest.Registry) (m made) {
			shared := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(500, 1))
			own := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(100_000, 2))
			gone := put(a, "gone", imagestest.Image(t, shared, nil, own), "")
			kept := put(a, "kept", imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, shared), "")
			return made{kept: []*db.Manifest{kept}, gone: []*db.Manifest{gone}, blobs: []digest.Digest{own.Digest}}
		},
		"the same bytes under two digests": func(a *imagestest.Registry) (m made) {
			content := imagestest.Random(200_000, 1)
			config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
			kept := put(a, "kept", imagestest.Image(t, config, nil, imagestest.PutBlobAs(t, a.Store, "r", digest.SHA512, content)), "")
			gone := put(a, "gone", imagestest.Image(t, config, nil, imagestest.PutBlob(t, a.Store, "r", content)), "")
			return made{kept: []*db.Manifest{kept}, gone: []*db.Manifest{gone}, blobs: []digest.Digest{digest.FromBytes(content)}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
			m := make(a)
			a.Pass(imagestest.Long)
			for _, x := range append(m.kept, m.gone...) {
				imagestest.RequireComplete(t, a.Store, "r", x)
			}
			require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.gone[0].Digest, ""))
			a.Pass(2)
			_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.gone[0].Digest})
			require.NoError(t, err)
			a.Pass(imagestest.Long)
			for _, x := range append(m.kept, m.gone...) {
				imagestest.RequireComplete(t, a.Store, "r", x)
			}
			for _, x := range m.gone {
				if err := imagestest.DeleteManifest(t.Context(), a, "r", x.Digest, ""); err != nil {
					require.ErrorIs(t, err, images.ErrManifestUnknown)
				}
			}
			a.Pass(4 * imagestest.Long)
			for _, x := range m.kept {
				imagestest.RequireComplete(t, a.Store, "r", x)
			}
			for _, x := range m.gone {
				_, err := a.Manifest(t.Context(), "r", x.Digest)
				require.ErrorIs(t, err, images.ErrManifestUnknown)
			}
			for d := range a.Existing("blob:") {
				require.NotContains(t, m.blobs, digest.Digest(d))
			}
		})
	}
}

// The number of reads in a garbage collection is proportional to the number of deleted images, not
// to the registry's size, even if all images share a layer.
func TestReviewOfADeletionCostsTheDeletion(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	const deleted = 30
	many := 10 * deleted
	if n, err := strconv.Atoi(os.Getenv("IMAGES_MANY")); err == nil {
		many = n
	}
	cost := func(count int) (reads int) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		config, base := imagestest.PutBlob(t, a.Store, "r", []byte("{}")), imagestest.PutBlob(t, a.Store, "r", []byte("base"))
		var digests []digest.Digest
		for i := range count {
			layers := []v1.Descriptor{base}
			for n := range 9 {
				layers = append(layers, imagestest.PutBlob(t, a.Store, "r", fmt.Appendf(nil, "layer %d of %d", n, i)))
			}
			m := a.Put("r", imagestest.Image(t, config, nil, layers...), fmt.Sprint("v", i))
			digests = append(digests, m.Digest)
		}
		a.Pass(10) // let the initial reviews of the pushes finish
		for i := range deleted {
			require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", digests[i*count/deleted], ""))
		}
		a.Groups.Mu.Lock()
		a.Groups.Count = func(op, _ string) {
			if op == "read" {
				reads++
			}
		}
		a.Groups.Mu.Unlock()
		total := a.Pass(imagestest.Long)
		require.Equal(t, deleted, total.Erased)
		require.Equal(t, 9*deleted, total.Blobs)
		return reads
	}
	few, most := cost(2*deleted), cost(many)
	t.Logf("a review after deleting %d of %d images reads %d records, after deleting as many of %d images %d", deleted, 2*deleted, few, many, most)
	require.LessOrEqual(t, most, few+few/10)
}
