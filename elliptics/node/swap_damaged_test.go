package node

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// A compare-and-swap replaces a corrupt record only if it expects exactly the corrupt bytes.
func TestCompareAndSwapOfCorruptRecord(t *testing.T) {
	c := dial(t, startNode(t))
	for _, size := range []int{100, 2*maxCompared + 1} {
		original := strings.Repeat("x", size)
		var info wire.FileInfo
		require.NoError(t, info.Decode(c.write("k", wire.IOAttr{}, original).payload))
		f, err := os.OpenFile(info.Path, os.O_WRONLY, 0)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte("?"), int64(info.Offset))
		require.NoError(t, err)
		require.NoError(t, f.Close())

		swap := func(expected string) wire.Status {
			return c.write("k", wire.IOAttr{Flags: wire.IOCompareAndSwap, Parent: sum512([]byte(expected))}, "new").Status
		}
		require.Equal(t, wire.ErrChecksum, swap(original))
		require.Equal(t, wire.OK, swap("?"+original[1:]))
		require.Equal(t, wire.OK, swap("new"))
	}
}
