//go:build unix

package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// After root has opened another user's data directory, that user can still open it. Only files that
// root created change their owner.
func TestRootKeepsFileOwnership(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root makes files in the directories of others")
	}
	const user, other = 65534, 65533
	ownerOf := func(path string) int {
		info, err := os.Lstat(path)
		require.NoError(t, err)
		return int(info.Sys().(*syscall.Stat_t).Uid)
	}
	outside := filepath.Join(t.TempDir(), "outside")
	require.NoError(t, os.WriteFile(outside, nil, 0o600))
	dir := t.TempDir()
	require.NoError(t, os.Chown(dir, user, user))
	link, foreign := filepath.Join(dir, "link"), filepath.Join(dir, "foreign")
	require.NoError(t, os.Link(outside, link))
	require.NoError(t, os.WriteFile(foreign, nil, 0o600))
	require.NoError(t, os.Chown(foreign, other, other))

	n, err := OpenDir(dir, []uint32{1}, Config{MinFree: 1 << 20})
	require.NoError(t, err)
	require.NoError(t, n.Close())
	files := 0
	require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		require.NoError(t, err)
		if path != link && path != foreign {
			require.Equal(t, user, ownerOf(path), path)
			files++
		}
		return nil
	}))
	require.Greater(t, files, 5)
	require.Zero(t, ownerOf(outside))
	require.Equal(t, other, ownerOf(foreign))
}

// A permission error names the user who owns the data directory.
func TestErrorsNameTheOwner(t *testing.T) {
	const user = 65532
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o750))
	lock := filepath.Join(dir, "LOCK")
	require.NoError(t, os.WriteFile(lock, nil, 0o600))
	denied := func(path string) error {
		return fmt.Errorf("node: data directory: %w", &fs.PathError{Op: "open", Path: path, Err: syscall.EACCES})
	}
	says := func(file, mode string) string {
		return fmt.Sprintf("this program runs as user 65532, and %s (%s) belongs to user %d", file, mode, os.Geteuid())
	}
	for _, test := range []struct {
		err  error
		want string
	}{
		{denied(lock), says(lock, "-rw-------")},
		{denied(filepath.Join(dir, "not", "there")), says(dir, "drwxr-x---")},
		{fs.ErrPermission, says(dir, "drwxr-x---")},
	} {
		err := withOwner(dir, user, test.err)
		require.ErrorIs(t, err, fs.ErrPermission)
		require.Equal(t, test.err.Error()+": "+test.want, err.Error())
		require.Equal(t, test.err, withOwner(dir, 0, test.err), "root has another problem")
	}
	require.NoError(t, withOwner(dir, user, nil))
	other := errors.New("disk is full")
	require.Equal(t, other, withOwner(dir, user, other))
}

// While root serves a user's data directory, that user cannot read the announcement.
func TestNodeOfAnotherUser(t *testing.T) {
	err := inUse("/data", announcement{}, &fs.PathError{Op: "open", Path: nodeFile, Err: syscall.EACCES})
	require.ErrorContains(t, err, "another user")
	require.ErrorAs(t, err, new(*InUseError))
	require.ErrorContains(t, inUse("/data", announcement{}, fs.ErrNotExist), "being opened")
}
