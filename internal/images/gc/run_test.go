package gc_test

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestReviewRemovesUnreferencedObjects(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(groups...))
		shared, own := imagestest.Random(300_000, 1), imagestest.Random(300_000, 2)
		config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
		put := func(tag string, layers ...[]byte) digest.Digest {
			var list []v1.Descriptor
			for _, l := range layers {
				list = append(list, imagestest.PutBlob(t, a.Store, "r", l))
			}
			m := a.Put("r", imagestest.Image(t, config, nil, list...), tag)
			return m.Digest
		}
		kept, gone := put("kept", shared), put("gone", shared, own)
		orphan := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 3))
		a.Pass(imagestest.Long)
		imagestest.ReadBlob(t, a.Store, "r", digest.FromBytes(own))
		_, err := a.Blob(t.Context(), "r", orphan.Digest)
		require.ErrorIs(t, err, images.ErrBlobUnknown, "no manifest ever used it")

		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", gone, ""))
		a.Pass(2)
		imagestest.ReadBlob(t, a.Store, "r", digest.FromBytes(own)) // the blob is kept, so that the image can be undeleted
		total := a.Pass(imagestest.Long)
		require.Equal(t, 1, total.Blobs)
		require.Equal(t, 1, total.Erased)
		_, err = a.Blob(t.Context(), "r", digest.FromBytes(own))
		require.ErrorIs(t, err, images.ErrBlobUnknown)
		require.Equal(t, shared, imagestest.ReadBlob(t, a.Store, "r", digest.FromBytes(shared)))
		require.Equal(t, 2*len(groups), a.Keys("chunk:"), "two chunks of the shared layer are left")
		_, err = a.Manifest(t.Context(), "r", kept)
		require.NoError(t, err)

		// A collected image can be pushed again, and is then kept.
		put("again", shared, own)
		a.Pass(imagestest.Long)
		require.Equal(t, own, imagestest.ReadBlob(t, a.Store, "r", digest.FromBytes(own)))
	}
}

// Pushing an image that uses a condemned blob keeps that blob alive.
func TestPushRevivesCondemnedObjects(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	layer := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 1))
	condemned := 0
	for range imagestest.Long {
		a.Mu.Lock()
		a.Now = a.Now.Add(time.Hour)
		a.Mu.Unlock()
		r := imagestest.RunGC(t, a.Store, gc.RunOptions{})
		if condemned += r.Condemned; condemned > 0 {
			break
		}
	}
	require.Equal(t, 1, condemned)
	_, err := a.Blob(t.Context(), "r", layer.Digest)
	require.NoError(t, err, "it stays for a grace period at least")
	manifest := imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, layer)
	_, err = a.PutManifest(t.Context(), "r", images.PutManifest{Content: manifest, Tags: []string{"v1"}})
	require.NoError(t, err, "its bytes are there")
	a.Pass(imagestest.Long)
	require.Equal(t, imagestest.Random(300_000, 1), imagestest.ReadBlob(t, a.Store, "r", layer.Digest))
}

func TestReviewOfIndexesAndReferrers(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	child, tagged := imagestest.PutImage(t, a.Store, "r", 1), imagestest.PutImage(t, a.Store, "r", 2, "v1")
	alone := imagestest.PutImage(t, a.Store, "r", 3)
	var index v1.Index
	index.SchemaVersion, index.MediaType = 2, v1.MediaTypeImageIndex
	for _, m := range []*db.Manifest{child, tagged} {
		index.Manifests = append(index.Manifests, v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size})
	}
	content, err := json.Marshal(index)
	require.NoError(t, err)
	list := a.Put("r", content, "index")
	attach := func(subject digest.Digest) digest.Digest {
		m, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), func(m *v1.Manifest) {
			m.ArtifactType, m.Subject = "application/signature", &v1.Descriptor{MediaType: v1.MediaTypeImageIndex, Digest: subject, Size: 1}
		})})
		require.NoError(t, err)
		return m.Digest
	}
	signature, attestation := attach(list.Digest), attach(child.Digest)
	early := attach(digest.FromString("not pushed yet"))
	a.Pass(imagestest.Long)
	all := func() (there []bool) {
		for _, d := range []digest.Digest{child.Digest, tagged.Digest, alone.Digest, list.Digest, signature, attestation, early} {
			_, err := a.Manifest(t.Context(), "r", d)
			there = append(there, err == nil)
		}
		return there
	}
	require.Equal(t, []bool{true, true, true, true, true, true, true}, all())
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", list.Digest, ""))
	a.Pass(3 * imagestest.Long)
	require.Equal(t, []bool{false, true, true, false, false, false, true}, all(), "the child and the referrers of deleted manifests are removed too")
	refs, _, err := a.Referrers(t.Context(), "r", list.Digest, "", "", 10)
	require.NoError(t, err)
	require.Empty(t, refs)
}

func TestReviewOfUploads(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().Options().UploadExpiry = 12 * time.Hour
	id := images.NewUploadID()
	_, err := a.Append(t.Context(), "r", id, 0, "", bytes.NewReader(imagestest.Random(300_000, 1)))
	require.NoError(t, err)
	a.Pass(6)
	_, err = a.Append(t.Context(), "r", id, -1, "", bytes.NewReader(imagestest.Random(300_000, 2)))
	require.NoError(t, err)
	a.Pass(6)
	u, err := a.Upload(t.Context(), "r", id)
	require.NoError(t, err)
	require.EqualValues(t, 600_000, u.Size)
	total := a.Pass(imagestest.Long)
	require.Equal(t, 1, total.Uploads)
	require.Zero(t, a.Keys("chunk:"))
	require.Zero(t, a.Keys("upload:"))
}

func TestReviewNeedsEveryGroup(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 1))
	a.Pass(4)
	a.Groups.Stop(2)
	a.Mu.Lock()
	a.Now = a.Now.Add(10 * time.Hour)
	a.Mu.Unlock()
	_, err := gc.New(a.Store, gc.Options{}).Run(t.Context(), gc.RunOptions{})
	require.Error(t, err)
	a.Groups.Start(2)
	a.Pass(imagestest.Long)
	require.Zero(t, a.Keys("chunk:"))
}

func TestDryReviewChangesNothing(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 1))
	a.Mu.Lock()
	a.Now = a.Now.Add(10 * time.Hour)
	a.Mu.Unlock()
	before := a.Keys("")
	r := imagestest.RunGC(t, a.Store, gc.RunOptions{DryRun: true})
	require.Equal(t, 1, r.Condemned)
	require.Equal(t, before, a.Keys(""))
}

// The cost of garbage collection depends on recent pushes and deletions, not on the registry's
// size.
func TestReviewCostDependsOnChanges(t *testing.T) {
	cost := func(images int) (reads int) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		for i := range images {
			imagestest.PutImage(t, a.Store, "r", uint64(i), "v"+time.Duration(i).String())
		}
		a.Pass(imagestest.Long)
		for i := range 5 {
			require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", imagestest.PutImage(t, a.Store, "r", uint64(i)).Digest, ""))
		}
		a.Groups.Mu.Lock()
		a.Groups.Count = func(op, _ string) {
			if op == "read" {
				reads++
			}
		}
		a.Groups.Mu.Unlock()
		a.Pass(imagestest.Long)
		a.Groups.Mu.Lock()
		defer a.Groups.Mu.Unlock()
		return reads
	}
	few, many := cost(10), cost(200)
	require.LessOrEqual(t, many, few+few/10)
}
