package driver_test

import (
	"strings"
	"testing"

	"github.com/distribution/distribution/v3/registry/storage"
	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/inmemory"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
)

// Package distpath builds the same paths as Distribution itself.
func TestDistributionAgrees(t *testing.T) {
	ctx := t.Context()
	d := inmemory.New()
	registry, err := storage.NewRegistry(ctx, d)
	require.NoError(t, err)
	name, err := reference.WithName("team/app")
	require.NoError(t, err)
	repository, err := registry.Repository(ctx, name)
	require.NoError(t, err)
	blob, err := repository.Blobs(ctx).Put(ctx, "application/octet-stream", []byte("layer"))
	require.NoError(t, err)
	_, err = repository.Blobs(ctx).Create(ctx)
	require.NoError(t, err)
	layer := digestOf(blob.Digest)
	require.NoError(t, repository.Tags(ctx).Tag(ctx, "v1", blob))

	kinds := make(map[distpath.Kind]int)
	require.NoError(t, d.Walk(ctx, "/", func(fi storagedriver.FileInfo) error {
		if p := distpath.Parse(fi.Path()); p.File {
			kinds[p.Kind]++
			require.True(t, strings.HasPrefix(fi.Path(), "/docker/registry/v2/"))
		} else if distpath.IsUpload(fi.Path()) {
			kinds[distpath.InUpload]++
		}
		return nil
	}))
	require.Equal(t, map[distpath.Kind]int{distpath.Blob: 1, distpath.Layer: 1, distpath.Tag: 1, distpath.InUpload: 1}, kinds)
	for _, p := range []string{distpath.BlobData(layer), distpath.LayerLink("team/app", layer), distpath.TagLink("team/app", "v1")} {
		_, err := d.Stat(ctx, p)
		require.NoError(t, err, p)
	}
}

func digestOf(d digest.Digest) distpath.Digest {
	return distpath.Digest{Algorithm: d.Algorithm().String(), Hex: d.Encoded()}
}
