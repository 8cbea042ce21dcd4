package images_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// The registry finds the references of a manifest with a strict JSON parser. Otherwise a manifest
// could hide a layer from the registry, and garbage collection would remove the layer while the
// image exists.
func TestNamesInAManifest(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	config, layer := imagestest.PutBlob(t, s, "r", []byte("{}")), imagestest.PutBlob(t, s, "r", []byte("layer"))
	good := string(imagestest.Image(t, config, nil, layer))
	put := func(content string) error {
		_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: []byte(content), Tags: []string{"v1"}})
		return err
	}
	for _, c := range []struct{ old, changed, problem string }{
		{`"layers":`, `"layers":[],"layers":`, "/layers occurs twice"},
		{`"layers":`, `"Layers":[],"layers":`, ""},
		{`"config":`, `"Config":`, "config is missing"},
		{`"layers":`, `"layers":"","x":`, "/layers cannot be a string"},
		{`"size":5`, `"size":"5"`, "/layers/0/size cannot be a string"},
		{good, "[]", "not a JSON object"},
		{good, "null", "schemaVersion must be 2"},
		{good, good + "}", "not JSON"},
		{good, good[:len(good)-1], "not JSON"},
		{good, "", "not JSON"},
	} {
		require.Contains(t, good, c.old)
		err := put(strings.Replace(good, c.old, c.changed, 1))
		if c.problem == "" {
			require.NoError(t, err, c.changed)
			var used *images.InUseError
			require.ErrorAs(t, s.DeleteBlob(t.Context(), "r", layer.Digest), &used)
			continue
		}
		require.ErrorIs(t, err, db.ErrManifestInvalid, c.changed)
		require.ErrorContains(t, err, c.problem)
	}
}
