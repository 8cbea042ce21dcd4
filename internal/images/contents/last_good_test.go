package contents

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// site is a registry whose snapshot has an index with an immutable tag, and a tagged image.
type site struct {
	*images.Store
	t                   *testing.T
	disk                *imagestest.MemStore
	table               *Table
	snapshot            string
	downloads           int
	needed              map[digest.Digest]int64
	image, index, child digest.Digest
}

func newSite(t *testing.T) *site {
	s := &site{t: t, disk: imagestest.NewMemStore(1)}
	s.restart(store.Options{})
	s.image = imagestest.PutImage(t, s.Store, "app", 1, "latest").Digest
	child := imagestest.PutImage(t, s.Store, "app", 2)
	s.child = child.Digest
	s.index = imagestest.PutIndex(t, s.Store, "app", "pinned", child).Digest
	_, err := s.DB().Records().Decide(t.Context(), db.BallotKey("app", "pinned"), []byte(s.index))
	require.NoError(t, err)
	s.backUp()
	return s
}

func (s *site) restart(opt store.Options) {
	s.Store = imagestest.Open(s.t, s.disk, opt, images.Options{})
	s.needed = make(map[digest.Digest]int64)
	need := func(_ context.Context, d digest.Digest, size int64) error {
		s.needed[d] = size
		return nil
	}
	s.table = New(s.Store, Options{Need: need, Saved: s.readSaved, Sequential: true})
}

func (s *site) readSaved(_ context.Context, kind string, f func(*statefile.Line) error) error {
	if kind != "" {
		return nil
	}
	s.downloads++
	for text := range strings.Lines(s.snapshot) {
		var l statefile.Line
		require.NoError(s.t, json.Unmarshal([]byte(text), &l))
		require.NoError(s.t, f(&l))
	}
	return nil
}

func (s *site) backUp() string {
	require.NoError(s.t, s.table.Scan(s.t.Context()))
	s.snapshot = allLines(s.t, s.table)
	return s.snapshot
}

func manifestRecord(d digest.Digest) string { return format.RecordKey(db.ManifestKey("app", d)) }
func tagRecord(name string) string          { return format.RecordKey(db.TagKey("app", name)) }

func TestDamagedItemsKeepTheirLines(t *testing.T) {
	longtest.Skip(t)
	for subset := 1; subset < 1<<5; subset++ {
		s := newSite(t)
		want, needed := s.snapshot, s.needed
		keys := []string{manifestRecord(s.index), manifestRecord(s.child), tagRecord("pinned"), db.BallotKey("app", "pinned"), db.ManifestsList("app")}
		for i, key := range keys {
			if subset&(1<<i) != 0 {
				s.disk.FlipLastBit(key)
			}
		}
		for range 2 {
			s.restart(store.Options{})
			require.Equal(t, want, s.backUp(), "subset %b", subset)
			require.Equal(t, needed, s.needed)
			downloads := s.downloads
			require.Equal(t, want, s.backUp())
			require.Equal(t, downloads, s.downloads)
			require.NotEmpty(t, s.table.Problems())
		}
	}
}

func TestLostRecordsKeepTheirLines(t *testing.T) {
	s := newSite(t)
	want := s.snapshot
	s.disk.Lose(t, manifestRecord(s.image))
	s.disk.Lose(t, tagRecord("latest"))
	loss := time.Now().Add(time.Second)
	s.restart(store.Options{LastLoss: func() time.Time { return loss }})
	require.Equal(t, want, s.backUp())
}

func TestSecondDamageKeepsTheNewerLine(t *testing.T) {
	s := newSite(t)
	for seed := range uint64(2) {
		imagestest.PutImage(t, s.Store, "app", 10+seed, "latest")
		want := s.backUp()
		require.Empty(t, s.table.Problems())
		s.disk.FlipLastBit(tagRecord("latest"))
		s.table.Reread()
		require.Equal(t, want, s.backUp())
		require.Len(t, s.table.Problems(), 1)
	}
}

func TestDamageRevivesNothing(t *testing.T) {
	ctx := t.Context()
	deleteImage := func(s *site) error { return imagestest.DeleteManifest(ctx, s, "app", s.image, "") }
	for name, c := range map[string]struct {
		remove                         func(*site) error
		damagesManifest, keepsManifest bool
	}{
		"deleted tag":   {func(s *site) error { return imagestest.DeleteTag(ctx, s, "app", "latest", "") }, true, true},
		"deleted image": {deleteImage, true, false},
		"moved tag of a deleted image": {func(s *site) error {
			imagestest.PutImage(s.t, s.Store, "app", 3, "latest")
			return deleteImage(s)
		}, false, false},
		"purge that only its own list shows": {func(s *site) error {
			records := s.DB().Records()
			return records.Append(ctx, db.PurgedList, format.Add(db.ManifestKey("app", s.image), records.Now()))
		}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			require.NoError(t, c.remove(s))
			s.disk.FlipLastBit(tagRecord("latest"))
			if c.damagesManifest {
				s.disk.FlipLastBit(manifestRecord(s.image))
			}
			s.restart(store.Options{})
			require.NotContains(t, s.backUp(), "latest")
			require.Equal(t, c.keepsManifest, strings.Contains(s.snapshot, string(s.image)))
		})
	}
}
