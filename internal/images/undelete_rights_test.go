package images_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// foreign returns an image with foreign layers, which need not be in the repository.
func foreign(t testing.TB, config v1.Descriptor, layers ...digest.Digest) []byte {
	t.Helper()
	return imagestest.Image(t, config, func(m *v1.Manifest) {
		for _, d := range layers {
			m.Layers = append(m.Layers, v1.Descriptor{MediaType: db.MediaTypeDockerForeign, Digest: d, Size: 0, URLs: []string{"https://example.com/" + string(d)}})
		}
	})
}

func TestUndeleteOpensNoLayerOfAnotherRepository(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	secret := imagestest.PutBlob(t, a.Store, "secret", imagestest.Random(5000, 1)).Digest
	m := imagestest.Put(t, a.Store, "r", foreign(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), secret), "v1")
	for _, undelete := range []images.Undelete{{Repository: "r", Digest: m.Digest}, {Repository: "r", Tag: "v1"}, {Repository: "r"}} {
		_, err := imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		require.NoError(t, err)
		done, err := a.Undelete(t.Context(), undelete)
		require.NoError(t, err)
		require.Equal(t, []digest.Digest{m.Digest}, done.Manifests)
		_, err = a.Blob(t.Context(), "r", secret)
		require.ErrorIs(t, err, images.ErrBlobUnknown)
	}
}

// purgeDelay is longer than the time for which a recent push blocks a purge.
const purgeDelay = 2 * time.Hour

// A purge cannot be undone, even if another repository has the blob.
func TestUndeleteBringsBackNothingPurged(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	layer := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(5000, 1))
	m := imagestest.Put(t, a.Store, "r", imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, layer))
	_, err := a.Mount(t.Context(), "other", "r", layer.Digest, "")
	require.NoError(t, err)
	a.Advance(purgeDelay)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", m.Digest, ""))
	_, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: layer.Digest})
	require.NoError(t, err)
	_, err = a.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: m.Digest})
	require.ErrorIs(t, err, images.ErrTooLate)
	_, err = a.Blob(t.Context(), "r", layer.Digest)
	require.ErrorIs(t, err, images.ErrBlobUnknown)
}

// TestUndeleteRestoresExactlyTheOldBlobs plays random requests. An undelete must restore exactly
// the blobs of the manifest that the repository had when the manifest was deleted, except for blobs
// that were purged.
func TestUndeleteRestoresExactlyTheOldBlobs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 1))
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		repositories := []string{"a", "b"}
		var layers []digest.Digest
		content := make(map[digest.Digest][]byte)
		for i := range uint64(3) {
			b := imagestest.Random(100, i)
			layers = append(layers, digest.FromBytes(b))
			content[layers[i]] = b
		}
		type named struct {
			digest digest.Digest
			names  []digest.Digest
		}
		var manifests []named
		for i, names := range [][]digest.Digest{{layers[0]}, {layers[1], layers[2]}, layers} {
			config := imagestest.PutBlob(t, a.Store, "a", fmt.Appendf(nil, `{"n":%d}`, i))
			_, err := a.Mount(t.Context(), "b", "a", config.Digest, "")
			require.NoError(t, err)
			text := foreign(t, config, names...)
			manifests = append(manifests, named{digest.FromBytes(text), names})
			content[digest.FromBytes(text)] = text
		}
		has := func(repository string) map[digest.Digest]bool {
			all := make(map[digest.Digest]bool)
			for _, d := range layers {
				_, err := a.Blob(t.Context(), repository, d)
				all[d] = err == nil
			}
			return all
		}
		had := make(map[string]map[digest.Digest]bool) // the blobs present at deletion, by repository and manifest
		history := ""
		for range 60 {
			r, other := repositories[rng.IntN(2)], repositories[rng.IntN(2)]
			l, m := layers[rng.IntN(len(layers))], manifests[rng.IntN(len(manifests))]
			before := has(r)
			var what string
			var err error
			switch rng.IntN(9) {
			case 0:
				what = "push"
				imagestest.PutBlob(t, a.Store, r, content[l])
			case 1:
				what = "mount"
				_, err = a.Mount(t.Context(), r, other, l, "")
			case 2:
				what = "delete blob"
				err = a.DeleteBlob(t.Context(), r, l)
			case 3:
				what = "purge"
				if _, err = gc.New(a.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: r, Digest: l}); err == nil {
					for _, m := range manifests {
						delete(had[r+string(m.digest)], l)
					}
				}
			case 4:
				what = "put"
				_, err = a.PutManifest(t.Context(), r, images.PutManifest{Content: content[m.digest]})
			case 5, 6:
				what = "delete"
				if err = imagestest.DeleteManifest(t.Context(), a, r, m.digest, ""); err == nil {
					had[r+string(m.digest)] = before
				}
			case 7, 8:
				what = "undelete"
				if _, err = a.Undelete(t.Context(), images.Undelete{Repository: r, Digest: m.digest}); err == nil {
					after := has(r)
					for _, d := range m.names {
						want := before[d] || had[r+string(m.digest)][d]
						_, blob, err := a.DB().ReadBlob(t.Context(), r, d)
						require.NoError(t, err)
						if (db.Visible(blob) || db.Revivable(blob)) && after[d] != want {
							t.Fatalf("seed %d:%s\nundelete %s@%s: %s is there: %t, expected %t", seed, history, r, m.digest, d, after[d], want)
						}
					}
				}
			}
			history += fmt.Sprintf("\n%s %s %s %s: %v", what, r, l, m.digest, err)
			a.Advance([]time.Duration{time.Minute, purgeDelay}[rng.IntN(2)])
		}
	}
}
