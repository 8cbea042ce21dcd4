package contents

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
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
		require.NoError(t, s.Block(t.Context(), denylist.Entry{Image: "docker.io/library/app:1", Reason: reason}))
		require.True(t, hasChanged())
		require.False(t, hasChanged())
	}
	require.NoError(t, s.Unblock(t.Context(), "docker.io/library/app:1"))
	require.True(t, hasChanged())
}

func TestLocalFingerprintAgreesWithFingerprint(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	localOf := make(map[string]string)
	distinct := make(map[string]bool)
	for range 2000 {
		lists := []*store.List{store.NewList("manifests"), store.NewList("tags")}
		for range r.IntN(5) {
			e := format.Add(fmt.Sprint(r.IntN(2)), format.Timestamp(1+r.IntN(2)))
			e.Size = r.Uint64N(2)
			e.Value = make([]byte, r.IntN(2))
			if r.IntN(3) == 0 {
				e = format.Drop(e.Name, e.Timestamp)
			}
			lists[r.IntN(2)].Add(e.Append(nil))
		}
		global, own := images.Fingerprint(lists...), images.LocalFingerprint(lists[0], lists[1])
		require.Equal(t, cmp.Or(localOf[global], own), own)
		localOf[global] = own
		distinct[own] = true
	}
	require.Len(t, distinct, len(localOf))
}
