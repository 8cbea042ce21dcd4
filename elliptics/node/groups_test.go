package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// If a data directory contains data, or once did, the node refuses to start empty on it unless
// AcceptLoss is set.
func TestGroupsOfADataDirectory(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	start := func(dir string, acceptLoss bool, groups ...uint32) error {
		n, err := OpenDir(dir, groups, Config{AcceptLoss: acceptLoss, MinFree: 1, engineOptions: unsynced})
		if err == nil {
			require.NoError(t, n.Close())
		}
		return err
	}
	used := func(groups ...uint32) string {
		dir := t.TempDir()
		require.NoError(t, start(dir, false, groups...))
		return dir
	}

	t.Run("another group", func(t *testing.T) {
		dir := used(1)
		err := start(dir, false, 2)
		require.ErrorContains(t, err, "it has group 1, not group 2")
		require.ErrorContains(t, err, "--accept-loss")
		require.NoDirExists(t, filepath.Join(dir, "group-2"))
		require.NoError(t, start(dir, true, 2))
		require.NoError(t, start(dir, false, 2), "once is enough")
		require.NoError(t, start(dir, false, 1))
	})
	t.Run("one more group", func(t *testing.T) {
		require.NoError(t, start(used(1), false, 1, 2))
	})
	t.Run("one group less", func(t *testing.T) {
		require.NoError(t, start(used(1, 2), false, 2))
	})
	t.Run("a group that is gone", func(t *testing.T) {
		for _, groups := range [][]uint32{{1}, {1, 2}} {
			dir := used(groups...)
			require.NoError(t, os.RemoveAll(filepath.Join(dir, "group-1")))
			err := start(dir, false, groups...)
			require.ErrorContains(t, err, "group 1 is missing")
			require.NoDirExists(t, filepath.Join(dir, "group-1"))
			require.NoError(t, start(dir, true, groups...))
			require.NoError(t, start(dir, false, groups...))
		}
	})
	t.Run("a file in a group's place", func(t *testing.T) {
		dir := used(1)
		group := filepath.Join(dir, "group-1")
		require.NoError(t, os.RemoveAll(group))
		require.NoError(t, os.WriteFile(group, []byte("whatever"), 0o600))
		require.ErrorContains(t, start(dir, false, 1), "group 1 is missing")
		require.NoError(t, start(dir, true, 1))
		require.NoError(t, start(dir, false, 1))
		kept, err := filepath.Glob(group + ".*")
		require.NoError(t, err)
		require.Len(t, kept, 1)
		require.Equal(t, "whatever", filetest.Read(t, kept[0]), "it is kept")
	})
	t.Run("a link to another disk", func(t *testing.T) {
		dir, disk := used(1), filepath.Join(t.TempDir(), "group-1")
		require.NoError(t, os.Rename(filepath.Join(dir, "group-1"), disk))
		require.NoError(t, os.Symlink(disk, filepath.Join(dir, "group-1")))
		require.NoError(t, start(dir, false, 1))
		require.NoError(t, os.Rename(disk, disk+".unmounted"))
		require.ErrorContains(t, start(dir, false, 1), "group 1 is missing")
		require.NoError(t, os.Rename(disk+".unmounted", disk))
		require.NoError(t, start(dir, false, 1))
	})
	t.Run("the folder of a group", func(t *testing.T) {
		group := filepath.Join(used(1), "group-1")
		before, err := os.ReadDir(group)
		require.NoError(t, err)
		want := "node: " + group + " is the folder of a group; the data directory is " + filepath.Dir(group)
		require.EqualError(t, start(group, false, 1), want)
		_, err = Groups(group)
		require.EqualError(t, err, want)
		after, err := os.ReadDir(group)
		require.NoError(t, err)
		require.Len(t, after, len(before), "nothing is left behind")
	})
	t.Run("the directory of a dnet_ioserv", func(t *testing.T) {
		dir := t.TempDir()
		for _, name := range []string{"ids", "data-0.0", "data-0.0.index"} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), make([]byte, 64), 0o600))
		}
		require.ErrorContains(t, start(dir, false, 1), "has the files of a dnet_ioserv")
	})
	t.Run("a group that is empty", func(t *testing.T) {
		dir := used(1)
		require.NoError(t, os.RemoveAll(filepath.Join(dir, "group-1")))
		require.NoError(t, os.Mkdir(filepath.Join(dir, "group-1"), 0o700))
		require.ErrorContains(t, start(dir, false, 1), "--accept-loss")
		require.NoError(t, start(dir, true, 1))
		require.NoError(t, start(dir, false, 1))
	})
}
