package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGroups(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	groups, err := Groups(dir)
	require.NoError(t, err)
	require.Empty(t, groups)
	require.NoDirExists(t, dir, "looking makes nothing")

	n, err := OpenDir(dir, []uint32{10, 2}, Config{})
	require.NoError(t, err)
	var inUse *InUseError
	require.ErrorAs(t, InUse(dir), &inUse)
	require.Equal(t, InUseError{Dir: dir, Remote: n.Remote(), PID: os.Getpid()}, *inUse)
	require.NoError(t, n.Close())
	require.NoError(t, InUse(dir))
	for _, other := range []string{"group-x", "group-0", "group", "lost+found"} {
		require.NoError(t, os.Mkdir(filepath.Join(dir, other), 0o700))
	}
	groups, err = Groups(dir)
	require.NoError(t, err)
	require.Equal(t, []uint32{2, 10}, groups)

	_, err = Groups(filepath.Join(dir, lockFile))
	require.Error(t, err)
}
