//go:build full

package images_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Pull times are stored at most once a day. Pulling a child manifest counts as a pull of the tag
// that points to the child's index.
func TestPullsAreStoredByTheDay(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	child := imagestest.PutImage(t, a.Store, "r", 1)
	imagestest.PutIndex(t, a.Store, "r", "index", child)
	writes := 0
	a.Groups.Count = func(op, _ string) {
		if op == "write" {
			writes++
		}
	}
	for range 1000 {
		a.Pulled("r", child.Digest)
		require.NoError(t, a.StorePulls(t.Context()))
	}
	require.LessOrEqual(t, writes, 2, "a day has one, or two around midnight")
	for i := range images.MaxPulled + 100 {
		a.KeepPulls() // keep the pulls in memory
		a.Pulled("r", digest.FromString(fmt.Sprint(i)))
	}
	require.Equal(t, images.MaxPulled, a.KeepPulls())
	a.ResetPulls()

	a.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "pulled", Repositories: policy.Patterns{"r"}, Tags: policy.Patterns{"*"}, Pulled: 10 * imagestest.Day}}})
	a.Advance(9 * imagestest.Day)
	require.Empty(t, a.Retain())
	a.Advance(9 * imagestest.Day)
	require.Equal(t, []string{"index"}, a.Retain())
}

// A refused manifest leaves little data behind, however many layers it references.
func TestManifestOfManyMissingLayers(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
	before := a.Keys("users:")
	var layers []v1.Descriptor
	for i := range 3 * images.AnnounceBatch {
		layers = append(layers, v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: digest.FromString(strconv.Itoa(i)), Size: 1})
	}
	_, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, config, nil, layers...), Tags: []string{"v1"}})
	var missing *images.MissingError
	require.ErrorAs(t, err, &missing)
	require.LessOrEqual(t, a.Keys("users:")-before, images.AnnounceBatch+1)
}

// If an upload is completed and removed concurrently, one of the two operations sees the other.
func TestUploadEndsWhileItIsRemoved(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	id := a.Part(1, 300_000)
	content := imagestest.Random(300_000, 1)
	d := digest.FromBytes(content)
	a.Advance(time.Hour / 4)
	rec, err := a.ReadUpload(t.Context(), "r", id)
	require.NoError(t, err)

	// The request that completes the upload has added a back-reference, so the content is kept.
	chunks := a.Keys("chunk:")
	require.NoError(t, a.DB().Announce(t.Context(), "r", d))
	require.NoError(t, a.DB().Records().Own(t.Context(), rec.Content.ID, a.DB().Records().Now(), rec.Name, "blob:"+d.String()))
	removed := imagestest.RunGC(t, a.Store, gc.RunOptions{Now: true})
	require.Equal(t, 1, removed.Uploads)
	require.Equal(t, chunks, a.Keys("chunk:"))
	// The request that completes the upload must still detect that the upload was removed.
	require.ErrorIs(t, a.CheckNotEnded(t.Context(), rec), images.ErrUploadUnknown)

	// An upload that was just appended to cannot have been removed.
	fresh := &format.Record{Name: rec.Name, Content: rec.Content, Timestamp: rec.Timestamp, Mtime: a.DB().Records().Now()}
	require.NoError(t, a.CheckNotEnded(t.Context(), fresh))
}
