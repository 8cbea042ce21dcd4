package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestOnlyTheOwnerChangesFiles(t *testing.T) {
	isOwned := true
	d := Dir{Path: t.TempDir(), IsOwned: func() bool { return isOwned }}
	require.NoError(t, d.Write(Starts, []byte("first")))
	isOwned = false
	require.NoError(t, d.Write(Starts, []byte("second")))
	require.NoError(t, d.Remove(Starts))
	require.Equal(t, "first", filetest.Read(t, filepath.Join(d.Path, "starts")))

	isOwned = true
	require.NoError(t, d.Remove(Starts))
	require.NoError(t, d.Remove(Starts))
	_, err := Starts.Read(d.Path)
	require.ErrorIs(t, err, fs.ErrNotExist)
}

func TestWithoutADirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	filetest.Write(t, "starts", "a stranger's")
	require.NoError(t, Dir{}.Write(Starts, nil))
	require.NoError(t, Dir{}.Remove(Starts))
	require.Equal(t, "a stranger's", filetest.Read(t, "starts"))
	for _, dir := range []string{"", "starts", "missing"} {
		_, err := Starts.Read(dir)
		require.ErrorIs(t, err, fs.ErrNotExist, dir)
	}
}

func TestUpToDateFileIsNotReplaced(t *testing.T) {
	d := Dir{Path: t.TempDir()}
	write := func(content string) fs.FileInfo {
		require.NoError(t, d.Write(Habits, []byte(content)))
		info, err := os.Stat(filepath.Join(d.Path, "habits"))
		require.NoError(t, err)
		require.EqualValues(t, len(content), info.Size())
		return info
	}
	write("")
	require.True(t, os.SameFile(write("same"), write("same")))
}

func TestHugeFileIsNotRead(t *testing.T) {
	d := Dir{Path: t.TempDir()}
	require.NoError(t, d.Write(Habits, nil))
	require.NoError(t, os.Truncate(filepath.Join(d.Path, "habits"), maxSize+1))
	_, err := Habits.Read(d.Path)
	require.ErrorContains(t, err, "at most 16 MiB")
}
