package fsck

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestGoneSparesARebootingNode(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1, 1, 2, 2, 3)
	d := openSoon(t, c.Remotes(), "1 2 3", "GONE")
	d.connected(t, 1, 3)
	d.connected(t, 2, 2)
	d.merge(t, Options{})
	put(t, d, "/file", []byte("content"))
	placer := d.storage.Store().Groups().Store.(kv.Placer)
	requireRefusal := func(names []string, texts ...string) {
		t.Helper()
		_, err := Merge(t.Context(), d.storage, Options{Gone: true, GoneNodes: names})
		for _, text := range texts {
			require.ErrorContains(t, err, text)
		}
	}
	failed := []string{c.Remote(1)}
	c.Stop(1)
	d.connected(t, 1, 2)
	require.Equal(t, failed, d.merge(t, Options{Gone: true, DryRun: true}).Gone)
	requireRefusal([]string{c.Remote(0)}, "missing or wiped", c.Remote(1))

	c.Stop(2)
	d.connected(t, 1, 1)
	requireRefusal(failed, "also lacks "+c.Remote(2))
	_, err := placer.MarkLost(t.Context(), 1, failed...)
	require.ErrorIs(t, err, kv.ErrDegraded)
	c.Restart(2)
	d.connected(t, 1, 2)

	c.Stop(5)
	d.connected(t, 3, 0)
	requireRefusal(nil, "groups [1 3]", c.Remote(5))
	c.Restart(5)
	d.connected(t, 3, 1)

	c.Stop(4)
	d.connected(t, 2, 1)
	requireRefusal(nil, "groups [1 2]", c.Remote(1), c.Remote(4))
	require.Equal(t, failed, d.merge(t, Options{Gone: true, GoneNodes: failed}).Gone)
	awaited, err := placer.LostNodes(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, []string{c.Remote(4)}, awaited)
	requireRefusal(nil, "groups [1 2]") // Group 1 now awaits its backfill.
}
