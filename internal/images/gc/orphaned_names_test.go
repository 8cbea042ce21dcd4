package gc_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// mortal simulates a process that crashes just before a chosen write.
type mortal struct {
	*imagestest.MemStore
	left atomic.Int64 // writes remaining until the crash
}

func (m *mortal) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if m.left.Add(-1) < 0 {
		return errors.New("the process was killed")
	}
	return m.MemStore.Write(ctx, group, key, w)
}

// At whatever point of a push or a deletion a registry is killed, the next garbage collection
// repairs the tag list, so that it contains exactly the tags that exist.
func TestKilledRegistryLeavesNoStrayTags(t *testing.T) {
	for name, do := range map[string]func(ctx context.Context, s *images.Store, m *db.Manifest) error{
		"push": func(ctx context.Context, s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: m.Content, Tags: []string{"v2", "v3"}})
			return err
		},
		"new": func(ctx context.Context, s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: append([]byte(" "), m.Content...), Tags: []string{"v1", "v2"}})
			return err
		},
		"delete manifest": func(ctx context.Context, s *images.Store, m *db.Manifest) error {
			return imagestest.DeleteManifest(ctx, s, "r", m.Digest, "")
		},
		"delete tag": func(ctx context.Context, s *images.Store, _ *db.Manifest) error {
			return imagestest.DeleteTag(ctx, s, "r", "v1", "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			for writes := int64(0); ; writes++ {
				groups := imagestest.NewMemStore(1)
				a := imagestest.NewRegistry(t, groups)
				m := imagestest.PutImage(t, a.Store, "r", 1, "v1", "latest")
				imagestest.PutImage(t, a.Store, "r", 2, "other")
				a.Advance(time.Hour)
				imagestest.RunGC(t, a.Store, gc.RunOptions{})

				dying := &mortal{MemStore: groups}
				dying.left.Store(writes)
				s := a.Another(dying)
				done := do(t.Context(), s, m)
				require.NoError(t, s.Records().Close())

				a.Advance(12 * time.Minute)
				imagestest.RunGC(t, a.Store, gc.RunOptions{})
				listed, _, err := a.Tags(t.Context(), "r", "", 100)
				require.NoError(t, err)
				for _, tag := range []string{"v1", "v2", "v3", "latest", "other"} {
					if _, err := a.Tag(t.Context(), "r", tag); err == nil {
						require.Contains(t, listed, tag, "killed before write %d", writes+1)
					} else {
						require.ErrorIs(t, err, images.ErrTagUnknown)
						require.NotContains(t, listed, tag, "killed before write %d", writes+1)
					}
				}
				if done == nil {
					return
				}
			}
		})
	}
}
