package contents

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A block of an image that is not cached changes no repository, but must be backed up at once too.
func TestFingerprintChangesWithBlocks(t *testing.T) {
	records, err := store.New(kvtest.NewMem(1), store.Options{})
	require.NoError(t, err)
	defer records.Close()
	s, err := images.New(records, images.Options{})
	require.NoError(t, err)
	last := ""
	hasChanged := func() bool {
		before := last
		last, err = Fingerprint(t.Context(), s, nil)
		require.NoError(t, err)
		return last != before
	}
	require.True(t, hasChanged())
	for _, reason := range []string{"first", "corrected"} {
		require.NoError(t, s.Block(t.Context(), images.Block{Image: "docker.io/library/app:1", Reason: reason}))
		require.True(t, hasChanged())
		require.False(t, hasChanged())
	}
	require.NoError(t, s.Unblock(t.Context(), "docker.io/library/app:1"))
	require.True(t, hasChanged())
}
