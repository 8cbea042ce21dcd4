package gc_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// loneWriter lets only one group accept writes of a key.
type loneWriter struct {
	*imagestest.MemStore
	key   string
	group atomic.Uint32
}

func (s *loneWriter) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if group != s.group.Load() && strings.HasSuffix(key, s.key) {
		time.Sleep(50 * time.Millisecond) // The failure must not cancel the lone group's write.
		return errors.New("killed")
	}
	return s.MemStore.Write(ctx, group, key, w)
}

// A deletion that is killed while it writes a tag's tombstone can leave that tombstone in only one
// group. Garbage collection must finish the deletion, although a majority still has the tag.
// Otherwise the tombstone would take effect at a later read, when no review is left to clean up.
func TestDeletionWithTombstoneInOneGroupIsFinished(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	groups := &loneWriter{MemStore: a.Groups, key: db.TagKey("r", "v1")}
	killed := a.Another(groups)

	// One of the groups is outside the majority that answers ordinary reads of the tag.
	for _, group := range a.Groups.Groups() {
		m := imagestest.PutImage(t, a.Store, "r", uint64(group), "v1")
		groups.group.Store(group)
		require.Error(t, imagestest.DeleteManifest(t.Context(), killed, "r", m.Digest, "ann"))

		for range 6 {
			a.Advance(9 * time.Hour)
			a.Pass(1)
		}
		_, err := a.Tag(t.Context(), "r", "v1")
		require.ErrorIs(t, err, images.ErrTagUnknown, "group %d", group)
		require.Empty(t, a.Fsck(false), "group %d", group)
	}
}
