//go:build unix

package htpasswd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestOtherLinesAreKept(t *testing.T) {
	path := filetest.Temp(t, "htpasswd", "# bob: sales\r\nbob:{SHA}old\nbobby:x\n bob :again\njürgen:x\nann:x")
	require.ErrorIs(t, Add(t.Context(), path, "bob", "s3cr3t"), ErrExists)
	require.ErrorIs(t, Remove(t.Context(), path, "# bob"), ErrNotFound)
	require.NoError(t, SetPassword(t.Context(), path, "bob", "s3cr3t"))
	require.NoError(t, Remove(t.Context(), path, "jürgen"))
	require.NoError(t, Add(t.Context(), path, "carol", "s3cr3t"))
	require.Regexp(t, `^# bob: sales\r\nbob:\$2a\$\S+\nbobby:x\nann:x\ncarol:\$2a\$\S+\n$`, filetest.Read(t, path))
}

func TestOwnerModeAndLinkAreKept(t *testing.T) {
	path := filetest.Temp(t, "htpasswd", "bob:x\n")
	uid, gid := os.Getuid(), os.Getgid()
	if uid == 0 {
		uid, gid = 1234, 5678
	}
	require.NoError(t, os.Chown(path, uid, gid))
	require.NoError(t, os.Chmod(path, 0o664))
	link := filepath.Join(t.TempDir(), "link")
	require.NoError(t, os.Symlink(path, link))

	require.NoError(t, Remove(t.Context(), link, "bob"))
	require.Empty(t, filetest.Read(t, path))
	info, err := os.Stat(path)
	require.NoError(t, err)
	stat := info.Sys().(*syscall.Stat_t)
	require.Equal(t, []int{uid, gid, 0o664}, []int{int(stat.Uid), int(stat.Gid), int(info.Mode().Perm())})
}

// No change is lost, and a reader never sees a partial file.
func TestConcurrentChanges(t *testing.T) {
	keeper, err := Line("keeper", "s3cr3t")
	require.NoError(t, err)
	const users = 16
	text := ""
	for i := range users {
		text += fmt.Sprintf("user%d:x\n", i)
	}
	path := filetest.Temp(t, "htpasswd", text+string(keeper))
	var changes sync.WaitGroup
	for i := range users {
		changes.Go(func() {
			assert.NoError(t, Remove(t.Context(), path, fmt.Sprint("user", i)))
			found, _, err := credentials.ReadPasswords(path)
			assert.NoError(t, err)
			assert.Contains(t, found, "keeper")
		})
	}
	changes.Wait()
	require.Equal(t, string(keeper), filetest.Read(t, path))
}

func TestLockedFileIsNotChanged(t *testing.T) {
	path := filetest.Temp(t, "htpasswd", "bob:x\n")
	require.NoError(t, os.WriteFile(path+".lock", nil, 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, Remove(ctx, path, "bob"), context.Canceled)
	require.Equal(t, "bob:x\n", filetest.Read(t, path))
	require.FileExists(t, path+".lock")
}
