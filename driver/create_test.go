package driver_test

import (
	"context"
	"testing"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Distribution's garbage-collect lists a directory right away and exits if that fails, so the
// driver must be connected when it is created.
func TestCreateWaitsForTheCluster(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	c := ellipticstest.Start(t, 1, 2, 3)
	put(t, open(t, c, map[string]any{"groups": "1 2 3"}), "/dir/f")
	d, err := factory.Create(ctx, driver.Name, map[string]any{"nodes": c.Remotes(), "groups": "1 2 3"})
	require.NoError(t, err)
	defer d.(*driver.Driver).Close()
	require.Equal(t, []string{"/dir/f"}, listOf(t, d, "/dir"))
}

// If no majority of the groups is reachable, creating the driver waits until a majority is
// reachable.
func TestCreateWaitsForAMajority(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	ctx := context.Background()
	c := ellipticstest.Start(t, 1, 2, 3)
	c.Stop(1)
	c.Stop(2)
	created := make(chan storagedriver.StorageDriver, 1)
	go func() {
		d, err := factory.Create(registryContext{Context: ctx}, driver.Name, map[string]any{"nodes": c.Remotes(), "groups": "1 2 3", "waittimeout": "1m"})
		assert.NoError(t, err)
		created <- d
	}()
	require.Eventually(t, func() bool { return c.Requests(0, wire.CmdRead) > 0 }, 20*time.Second, time.Millisecond)
	require.Empty(t, created)
	c.Restart(2)
	d := <-created
	defer d.(*driver.Driver).Close()
	require.NoError(t, d.PutContent(ctx, "/f", nil))
}

// A registry starts while its cluster is down, and works once the cluster is back.
func TestCreateWithoutACluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	ctx := context.Background()
	c := ellipticstest.Start(t)
	c.Stop(0)
	d, err := factory.Create(ctx, driver.Name, map[string]any{"nodes": c.Remotes(), "waittimeout": "500ms"})
	require.NoError(t, err)
	defer d.(*driver.Driver).Close()
	_, err = d.Stat(ctx, "/")
	require.Error(t, err)
	c.Restart(0)
	require.Eventually(t, func() bool {
		_, err := d.Stat(ctx, "/")
		return err == nil
	}, 20*time.Second, 5*time.Millisecond)
}
