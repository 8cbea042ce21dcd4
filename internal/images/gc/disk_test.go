package gc_test

import (
	"bytes"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// An immediate collection rewrites no data file while nothing is deleted. After a deletion or a
// purge, the image leaves the disk, although it is a tiny part of its file.
func TestImmediateCollectionErasesFromTheDisk(t *testing.T) {
	longtest.Skip(t)
	ctx := t.Context()
	dir := t.TempDir()
	storage, err := backend.Open(ctx, config.Parameters{Driver: config.Driver{Groups: []uint32{1}}, Embedded: dir, Sync: "none"}, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, storage.Close()) }()
	s, err := images.New(storage.Store(), images.Options{})
	require.NoError(t, err)
	collector := gc.New(s, gc.Options{})
	collect := func() (files []string, content []byte) {
		_, err := collector.Run(ctx, gc.RunOptions{Now: true})
		require.NoError(t, err)
		require.NoError(t, storage.Compact(ctx))
		return readSegments(t, dir)
	}
	// push uploads a layer in two requests, as docker does, which leaves a copy in the upload.
	push := func(layer []byte) (manifest []byte) {
		id := images.NewUploadID()
		_, err := s.Append(ctx, "r", id, 0, "", bytes.NewReader(layer))
		require.NoError(t, err)
		_, err = s.Finish(ctx, "r", id, -1, nil, digest.FromBytes(layer), "")
		require.NoError(t, err)
		manifest = imagestest.Image(t, imagestest.Describe(layer, v1.MediaTypeImageConfig), nil)
		imagestest.Put(t, s, "r", manifest, "latest")
		return manifest
	}

	for round, size := range []int{100, 100, 70_000} {
		layer := imagestest.Random(size, uint64(round))
		manifest := push(layer)
		push(imagestest.Random(4<<20, uint64(10+round)))
		push(imagestest.Random(5000, uint64(20+round)))
		for _, state := range []string{"uploading", "synced"} { // as the backup does every few seconds
			require.NoError(t, s.SaveToolState(ctx, "bucket:report", []byte(state)))
		}
		before, _ := readSegments(t, dir)
		after, content := collect()
		require.Subset(t, after, before, "nothing is deleted")
		require.True(t, bytes.Contains(content, layer[:100]) && bytes.Contains(content, manifest))

		if round == 0 {
			_, err = collector.Purge(ctx, gc.Purge{Repository: "r", Digest: digest.FromBytes(manifest)})
		} else {
			err = imagestest.DeleteManifest(ctx, s, "r", digest.FromBytes(manifest), "")
		}
		require.NoError(t, err)
		_, content = collect()
		require.False(t, bytes.Contains(content, layer[:100]), "the layer of round %d", round)
		require.False(t, bytes.Contains(content, manifest), "the manifest of round %d", round)
	}
}

// readSegments returns the content of the data files below dir, and the names of those with a
// large layer.
func readSegments(t *testing.T, dir string) (large []string, content []byte) {
	require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".seg" {
			return err
		}
		b, err := os.ReadFile(path)
		if os.IsNotExist(err) { // background compaction has just removed the file
			return nil
		}
		if len(b) > 4<<20 {
			large = append(large, path)
		}
		content = append(content, b...)
		return err
	}))
	return large, content
}
