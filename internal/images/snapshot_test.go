package images_test

import (
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// If a tag was deleted with its image before a snapshot, the snapshot shows the tag as deleted,
// whatever happens to the image while the snapshot is read.
func TestSnapshotOfTagDeletedBefore(t *testing.T) {
	for name, later := range map[string]func(*images.Store){
		"nothing": func(*images.Store) {},
		"pushed":  func(s *images.Store) { imagestest.PutImage(t, s, "r", 1, "another") },
		"pushed and deleted": func(s *images.Store) {
			m := imagestest.PutImage(t, s, "r", 1, "another")
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
			m := imagestest.PutImage(t, s, "r", 1, "tag")
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, ""))
			snapshot, err := s.Snapshot(t.Context())
			require.NoError(t, err)
			later(s)
			tag, err := snapshot.Repository("r").Tag(t.Context(), "tag")
			require.NoError(t, err)
			require.Empty(t, tag.States)
		})
	}
}

// A push by digest renews a manifest's timestamps. That must not remove an untagged manifest, such
// as a signature, from an earlier snapshot.
func TestSnapshotKeepsManifestThatIsPushedAgain(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	earlier := imagestest.PutImage(t, s, "r", 1)
	snapshot, err := s.Snapshot(t.Context())
	require.NoError(t, err)
	imagestest.PutImage(t, s, "r", 1)
	imagestest.PutImage(t, s, "r", 2)

	var found []digest.Digest
	err = snapshot.Repository("r").Manifests(t.Context(), func(d digest.Digest) error {
		found = append(found, d)
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, []digest.Digest{earlier.Digest}, found)
}
