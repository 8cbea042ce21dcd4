package images_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A tag records the user who changed it. A tag that was deleted together with a manifest also
// records that manifest.
func TestTagRecordsUserAndReason(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1, 2, 3), db.Options{})
	put := func(seed uint64, by string) digest.Digest {
		config := imagestest.PutBlob(t, s, "r", imagestest.Random(100, seed))
		m, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, config, nil), Tags: []string{"v1"}, By: by})
		require.NoError(t, err)
		return m.Digest
	}
	first := put(1, "anna")
	require.ErrorIs(t, s.DeleteTag(t.Context(), "r", "v1", "bert", digest.FromString("other")), images.ErrPrecondition)
	require.NoError(t, s.DeleteTag(t.Context(), "r", "v1", "bert"))
	second := put(2, "carl")
	require.NoError(t, s.DeleteManifest(t.Context(), "r", second, "dora"))
	tag, err := s.DB().ReadTag(t.Context(), "r", "v1")
	require.NoError(t, err)
	type change struct {
		Digest, With digest.Digest
		By           string
	}
	got := []change{{tag.Digest, tag.With, tag.By}}
	for _, c := range tag.History {
		got = append(got, change{c.Digest, c.With, c.By})
	}
	require.Equal(t, []change{{"", second, "dora"}, {second, "", "carl"}, {"", "", "bert"}, {first, "", "anna"}}, got)
}

// Conditional tag changes work while one of three groups is unreachable.
func TestConditionsWithoutAMinority(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	s := imagestest.NewStore(t, groups, db.Options{})
	first := imagestest.PutImage(t, s, "r", 1, "v1")
	second := imagestest.PutImage(t, s, "r", 2)
	groups.Stop(3)
	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: second.Content, Tags: []string{"v1"}, IfMatch: []digest.Digest{first.Digest}})
	require.NoError(t, err)
	require.NoError(t, s.DeleteTag(t.Context(), "r", "v1", "", second.Digest))
	_, err = s.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "v1"})
	require.NoError(t, err)
	require.Equal(t, second.Digest, imagestest.Resolve(t, s, "r", "v1"))
}

// Pushing a large manifest again after its deletion leaks no content.
func TestPushOverDeletedManifestLeavesNoContent(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	config := imagestest.PutBlob(t, a.Store, "r", []byte("{}"))
	large := imagestest.Image(t, config, func(m *v1.Manifest) {
		m.Annotations = map[string]string{"a": string(bytes.Repeat([]byte("x"), 100_000))}
	})
	for range 3 {
		m := imagestest.Put(t, a.Store, "r", large, "v1")
		got, err := a.Tagged(t.Context(), "r", "v1")
		require.NoError(t, err)
		require.Equal(t, large, got.Content)
		require.NoError(t, a.DeleteManifest(t.Context(), "r", m.Digest, ""))
		a.Pass(1)
	}
	a.Pass(imagestest.Long)
	require.Zero(t, a.Keys("chunk:"))
}

// Registries of releases that predate the current replication protocol can undo pushes. If such a
// registry has set a tag since the current registry started, the current registry can tell from the
// tag that the old registry still accepts writes.
func TestRegistryOfEarlierVersion(t *testing.T) {
	groups, now := imagestest.NewMemStore(1, 2, 3), time.Now()
	open := func(logs *bytes.Buffer) *images.Store {
		clock := func() time.Time { return now }
		return imagestest.Open(t, groups, store.Options{Now: clock, Logger: slog.New(slog.NewTextHandler(logs, nil))}, db.Options{Now: clock})
	}
	var logs bytes.Buffer
	s := open(&logs)
	m := imagestest.PutImage(t, s, "r", 1, "v1")
	pull := func(s *images.Store) {
		t.Helper()
		_, err := s.Tagged(t.Context(), "r", "v1")
		require.NoError(t, err)
	}
	now = now.Add(2 * format.MaxAhead)
	imagestest.Put(t, s, "r", m.Content, "v1")
	pull(s)
	require.Empty(t, logs.String())

	ts := s.DB().Records().Now()
	value, err := json.Marshal(map[string]any{"d": m.Digest, "t": ts.Time(), "b": "anna"}) // the format of commit d687163
	require.NoError(t, err)
	require.NoError(t, s.DB().Records().Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.TagKey("r", "v1"), Inline: value}))
	pull(s)
	require.Contains(t, logs.String(), "storage.maintenance.readonly")
	logs.Reset()
	pull(open(&logs))
	require.Empty(t, logs.String(), "it may have been replaced by this one")
}
