package fsck

import (
	"bytes"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// served is a test target together with the image store of its registry.
type served struct {
	target
	*images.Store
	records *store.Records
}

func serve(t *testing.T, d target) *served {
	records := d.storage.Store()
	store, err := images.New(records, images.Options{})
	require.NoError(t, err)
	return &served{d, store, records}
}

// push pushes an image of one layer.
func (s *served) push(t *testing.T, repository, tag string, layer []byte) (manifest, blob digest.Digest) {
	t.Helper()
	config := imagestest.PutBlob(t, s.Store, repository, []byte("{}"))
	pushed := imagestest.PutBlob(t, s.Store, repository, layer)
	m := imagestest.Put(t, s.Store, repository, imagestest.Image(t, config, nil, pushed), tag)
	return m.Digest, pushed.Digest
}

// replace overwrites a record directly, bypassing the registry.
func (s *served) replace(t *testing.T, name string, state format.State, inline []byte) {
	t.Helper()
	ts := s.records.Now()
	require.NoError(t, s.records.Write(t.Context(), &format.Record{State: state, Timestamp: ts, Mtime: ts, Name: name, Inline: inline}))
}

// fsck checks a registry's images for consistency, and its repairs restore them.
func TestFsckOfServedImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	d := open(t, ellipticstest.Start(t, 1, 2), "1 2")
	d.noTrash(t)
	s := serve(t, d)
	imagestest.RunGC(t, s.Store, gc.RunOptions{}) // records that there is no earlier garbage
	layer := bytes.Repeat([]byte("layer"), 100_000)
	manifest, blob := s.push(t, "shop/app", "1", layer)
	_, other := s.push(t, "shop/app", "2", []byte("another layer"))
	opt := Options{Offline: true, Digests: true, slices: 3}
	r, err := d.fsck(t.Context(), opt)
	require.NoError(t, err)
	require.Empty(t, r.Findings)

	// Simulate two problems: a registry that was killed during an upload, whose chunks are listed
	// in the trash, and a lost link.
	w := s.records.NewWriter(t.Context(), "upload:killed")
	_, err = w.Write(layer)
	require.NoError(t, err)
	_, _, err = w.Flush(t.Context())
	require.NoError(t, err)
	s.replace(t, "member:shop/app@"+string(blob), format.StateTombstone, nil)
	for _, opt.DryRun = range []bool{true, false} {
		r, err = d.fsck(t.Context(), opt)
		require.NoError(t, err)
		require.ElementsMatch(t, []string{"missing membership shop/app@" + manifest.String()}, lines(r))
	}
	require.Zero(t, r.Left)
	r, err = d.fsck(t.Context(), opt)
	require.NoError(t, err)
	require.Empty(t, r.Findings)
	_, err = s.Blob(t.Context(), "shop/app", blob)
	require.NoError(t, err)

	// Content that does not match its digest reads as missing, so that a push can repair it.
	s.replace(t, "blob:"+string(other), format.StateLive, []byte("something else"))
	r, err = d.fsck(t.Context(), opt)
	require.NoError(t, err)
	require.Equal(t, []string{"wrong digest blob:" + string(other)}, lines(r))
	_, err = s.Blob(t.Context(), "shop/app", other)
	require.ErrorIs(t, err, images.ErrBlobUnknown)
	r, err = d.fsck(t.Context(), opt)
	require.NoError(t, err)
	require.Len(t, r.Findings, 1)
	require.EqualValues(t, "missing layer", r.Findings[0].Problem)
	s.push(t, "shop/app", "2", []byte("another layer"))
	r, err = d.fsck(t.Context(), opt)
	require.NoError(t, err)
	require.Empty(t, r.Findings)
}
