package elliptics_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

// Programs that use the deprecated names still build and work.
func TestDeprecatedNames(t *testing.T) {
	c := ellipticstest.Start(t, 1)
	var n *elliptics.Node
	n, err := elliptics.NewNode(elliptics.Config{Remotes: c.Remotes()})
	require.NoError(t, err)
	require.NoError(t, n.Wait(t.Context(), 1))
	s := n.NewSession(1)
	_, err = s.Write(t.Context(), s.Key("greeting"), elliptics.Write{Data: [][]byte{[]byte("hello")}})
	require.NoError(t, err)
	require.NoError(t, n.Close())
}
