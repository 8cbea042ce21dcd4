package gc_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// fullStore simulates groups whose disks are full except for the reserve.
type fullStore struct {
	kv.Store
	from atomic.Uint32 // the first full group, or 0 if none is full
	// reclaimOnly means that deletions have used up their part of the reserve.
	reclaimOnly atomic.Bool
}

func (s *fullStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if from := s.from.Load(); from > 0 && group >= from && !kv.UsesReserve(ctx) {
		return wire.ErrNoSpace
	}
	if s.reclaimOnly.Load() && !kv.Reclaims(ctx) {
		return wire.ErrNoSpace
	}
	return s.Store.Write(ctx, group, key, w)
}

// freeSpace contains the operations that reclaim space, and that must therefore work on a full
// disk.
var freeSpace = map[string]func(t *testing.T, s *images.Store, m *db.Manifest, blob digest.Digest, upload string) error{
	"delete tag": func(t *testing.T, s *images.Store, _ *db.Manifest, _ digest.Digest, _ string) error {
		return imagestest.DeleteTag(t.Context(), s, "r", "v1", "")
	},
	"delete manifest": func(t *testing.T, s *images.Store, m *db.Manifest, _ digest.Digest, _ string) error {
		return imagestest.DeleteManifest(t.Context(), s, "r", m.Digest, "")
	},
	"delete blob": func(t *testing.T, s *images.Store, _ *db.Manifest, blob digest.Digest, _ string) error {
		return s.DeleteBlob(t.Context(), "r", blob)
	},
	"cancel upload": func(t *testing.T, s *images.Store, _ *db.Manifest, _ digest.Digest, upload string) error {
		return s.CancelUpload(t.Context(), "r", upload)
	},
	"remove repository": func(t *testing.T, s *images.Store, _ *db.Manifest, _ digest.Digest, _ string) error {
		_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		return err
	},
	"purge": func(t *testing.T, s *images.Store, m *db.Manifest, _ digest.Digest, _ string) error {
		_, err := gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "r", Digest: m.Digest})
		return err
	},
	"retention": func(t *testing.T, s *images.Store, _ *db.Manifest, _ digest.Digest, _ string) error {
		gone := 0
		s.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "recent", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Pushed: time.Minute}}})
		err := gc.New(s, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) { gone++ })
		require.Positive(t, gone)
		return err
	},
	"lease": func(t *testing.T, s *images.Store, _ *db.Manifest, _ digest.Digest, _ string) error {
		ours, err := gc.New(s, gc.Options{}).Lease(t.Context(), "me")
		require.True(t, ours)
		return err
	},
}

// On a full disk, pushes fail, but every operation whose purpose is to reclaim space succeeds.
func TestFullDiskCanBeEmptied(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for name, from := range map[string]uint32{"1 group": 1, "1 of 3 groups": 3, "3 groups": 1} {
		for what, do := range freeSpace {
			t.Run(name+"/"+what, func(t *testing.T) {
				mem := imagestest.NewMemStore(1)
				if name != "1 group" {
					mem = imagestest.NewMemStore(1, 2, 3)
				}
				a := imagestest.NewRegistry(t, mem)
				full := &fullStore{Store: mem}
				s := a.Another(full)

				m := imagestest.PutImage(t, s, "r", 1, "v1")
				blob := imagestest.PutBlob(t, s, "r", imagestest.Random(300_000, 7)).Digest
				upload := images.NewUploadID()
				_, err := s.Append(t.Context(), "r", upload, 0, "", bytes.NewReader(imagestest.Random(300_000, 8)))
				require.NoError(t, err)
				full.from.Store(from)
				a.Advance(time.Hour)
				require.NoError(t, do(t, s, m, blob, upload))

				for range 20 { // let garbage collection finish
					a.Advance(8 * time.Hour)
					imagestest.RunGC(t, s, gc.RunOptions{})
					_, err = gc.New(s, gc.Options{}).EmptyTrash(t.Context())
					require.NoError(t, err)
				}
				_, err = s.Blob(t.Context(), "r", blob)
				require.ErrorIs(t, err, images.ErrBlobUnknown)

				if from == 1 {
					content := imagestest.Random(1000, 9)
					_, err = s.PutBlob(t.Context(), "r", bytes.NewReader(content), digest.FromBytes(content), "")
					require.ErrorIs(t, err, wire.ErrNoSpace)
					_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: m.Content, Tags: []string{"v2"}})
					require.ErrorIs(t, err, wire.ErrNoSpace)
					_, err = s.Append(t.Context(), "r", images.NewUploadID(), 0, "", bytes.NewReader(content))
					require.ErrorIs(t, err, wire.ErrNoSpace)
				}
			})
		}
	}
}

// Only a collection makes room for further deletions, so it must not depend on retention.
func TestCollectGoesOnIfRetentionFindsNoSpace(t *testing.T) {
	full := &fullStore{Store: imagestest.NewMemStore(1)}
	now := time.Now()
	s := imagestest.NewStore(t, full, db.Options{Now: func() time.Time { return now }})
	deleted := imagestest.PutImage(t, s, "r", 1, "v1")
	imagestest.PutImage(t, s, "r", 2, "v2")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", deleted.Digest, ""))
	s.DB().SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "recent", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Pushed: time.Minute}}})
	now = now.Add(time.Hour)

	full.reclaimOnly.Store(true)
	var expired []string
	opt := gc.CollectOptions{
		RunOptions: gc.RunOptions{Now: true, IncludeExpired: true},
		Stage:      func(gc.Stage) {},
		Expired:    func(e gc.Expired) { expired = append(expired, e.Tag) },
		Compact: func(context.Context) error {
			full.reclaimOnly.Store(false)
			return nil
		},
	}
	done, err := gc.New(s, gc.Options{}).Collect(t.Context(), opt)
	require.ErrorIs(t, err, wire.ErrNoSpace)
	require.Positive(t, done.Blobs)

	_, err = gc.New(s, gc.Options{}).Collect(t.Context(), opt)
	require.NoError(t, err)
	require.Equal(t, []string{"v2"}, expired)
}
