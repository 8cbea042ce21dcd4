package driver_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A registry gives a new store its trash cursor. A used store may have older trash.
func TestOnlyANewStoreGetsATrashCursor(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1)
	parameters := map[string]any{"namespace": "TEST"}
	d := open(t, c, parameters)
	nodes, err := elliptics.New(elliptics.Config{Remotes: c.Remotes()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, nodes.Close()) })
	require.NoError(t, nodes.Wait(t.Context()))
	s := nodes.NewSession(1).WithNamespace("TEST")
	cursor := s.Key(format.CursorKey)
	_, err = s.Remove(t.Context(), cursor)
	require.NoError(t, err, "a new store has a cursor")

	put(t, d, "/docker/file")
	require.NoError(t, d.Delete(t.Context(), "/docker"))
	open(t, c, parameters)
	_, err = s.Read(t.Context(), cursor, 0, 0)
	require.ErrorIs(t, err, elliptics.ErrNotFound)
}
