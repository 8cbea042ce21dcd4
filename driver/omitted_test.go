package driver_test

import (
	"testing"

	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

func removedGroupsAreNotMissed(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2, 3)
	registry := open(t, c, map[string]any{"groups": "1 2 3"})
	put(t, registry, "/kept", "/garbage")
	require.NoError(t, registry.Close())
	collector := func(groups string, removed int) *driver.Driver {
		parameters := map[string]any{"nodes": c.Remotes(), "waittimeout": waitTimeout, "groups": groups, "removedgroups": removed}
		d, err := factory.Create(t.Context(), driver.Name, parameters)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, d.(*driver.Driver).Close()) })
		return d.(*driver.Driver)
	}

	const remedy = "set storage.elliptics.removedgroups to 2"
	minority := collector("1", 0)
	require.ErrorContains(t, minority.Delete(t.Context(), "/kept"), remedy)
	_, err := minority.List(t.Context(), "/")
	require.ErrorContains(t, err, remedy, "a dry run would list images as garbage")
	_, err = minority.EmptyTrash(t.Context())
	require.ErrorContains(t, err, remedy)

	require.Len(t, listOf(t, collector("1 2", 0), "/"), 2)
	require.NoError(t, collector("1", 2).Delete(t.Context(), "/garbage"))
}

func TestNewStoreOnSeveralGroupsNeedsTheirList(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	_, err := factory.Create(t.Context(), driver.Name, map[string]any{"nodes": c.Remotes(), "waittimeout": waitTimeout})
	require.ErrorContains(t, err, `"groups: [1, 2, 3]" for a copy in each`)

	put(t, open(t, c, map[string]any{"groups": "1"}), "/file")
	require.Len(t, listOf(t, open(t, c, nil), "/"), 1, "an existing store starts without the key")
}
