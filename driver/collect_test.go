package driver_test

import (
	"context"
	"testing"
	"time"

	"github.com/distribution/distribution/v3"
	"github.com/distribution/distribution/v3/manifest/ocischema"
	"github.com/distribution/distribution/v3/registry/storage"
	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// made returns a driver on groups 1 to 3 of a test cluster.
func made(t *testing.T, c *ellipticstest.Cluster, opt driver.Options) *driver.Driver {
	t.Helper()
	n, _ := client(t, c, nil, nil)
	d, err := driver.New(context.Background(), n, driver.Parameters{Groups: []uint32{1, 2, 3}}, opt)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d
}

// request is the context of a request to Distribution's handlers.
type request struct {
	context.Context
	method string
}

func (r request) Value(key any) any {
	if key == "http.request.method" {
		return r.method
	}
	return r.Context.Value(key)
}

func at(d digest.Digest) string {
	return distpath.BlobData(digestOf(d))
}

// Distribution's garbage collection removes unreferenced blobs. It removes nothing while a group is
// unreachable, because that group may have a manifest that the others have missed.
func TestMarkAndSweep(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	ctx := context.Background()
	c := ellipticstest.Start(t, 1, 2, 3)
	registry, err := storage.NewRegistry(ctx, made(t, c, driver.Options{}))
	require.NoError(t, err)
	name, err := reference.WithName("team/app")
	require.NoError(t, err)
	repository, err := registry.Repository(ctx, name)
	require.NoError(t, err)
	put := func(content string) distribution.Descriptor {
		desc, err := repository.Blobs(ctx).Put(ctx, v1.MediaTypeImageLayer, []byte(content))
		require.NoError(t, err)
		return desc
	}
	config, layer, garbage := put("{}"), put("a layer"), put("garbage")
	manifest, err := ocischema.FromStruct(ocischema.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageManifest, Config: config, Layers: []distribution.Descriptor{layer},
	})
	require.NoError(t, err)
	manifests, err := repository.Manifests(ctx)
	require.NoError(t, err)
	_, err = manifests.Put(ctx, manifest)
	require.NoError(t, err)

	collector := made(t, c, driver.Options{Mode: driver.Collect})
	collect := func() error {
		registry, err := storage.NewRegistry(ctx, collector)
		require.NoError(t, err)
		return storage.MarkAndSweep(ctx, collector, registry, storage.GCOpts{Quiet: true})
	}
	exists := func(d storagedriver.StorageDriver, desc distribution.Descriptor) bool {
		_, err := d.Stat(ctx, at(desc.Digest))
		return err == nil
	}
	reader := made(t, c, driver.Options{Mode: driver.Inspect})

	c.Stop(2)
	require.Error(t, collect())
	require.True(t, exists(reader, garbage))
	c.Restart(2)
	require.Eventually(t, func() bool { return collect() == nil }, 20*time.Second, 50*time.Millisecond)
	require.False(t, exists(reader, garbage))
	require.True(t, exists(reader, layer))
	require.True(t, exists(reader, config))
}
