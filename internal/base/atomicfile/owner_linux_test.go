package atomicfile

import (
	"io/fs"
	"os"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

const user, foreignGroup = 65532, 4242

// asUser calls f on a thread whose effective user is user. The thread ends with its goroutine.
func asUser(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, 0, user, 0); errno != 0 {
			done <- errno
			return
		}
		done <- f()
	}()
	return <-done
}

// "chown -R USER" leaves files with a group that the user cannot assign.
func TestReplaceWithForeignGroup(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Chown(".", user, foreignGroup); err != nil {
		t.Skip("only root can give files to other users")
	}
	for _, c := range []struct {
		owner      int
		mode       fs.FileMode
		isReplaced bool
	}{
		{user, 0o600, true}, {user, 0o644, true}, {user, 0o640, false}, {user, 0o604, false}, {0, 0o666, false},
	} {
		require.NoError(t, os.WriteFile("file", []byte("old"), 0))
		require.NoError(t, os.Chmod("file", c.mode))
		require.NoError(t, os.Chown("file", c.owner, foreignGroup))

		err := asUser(func() error { return Replace("file", []byte("new")) })
		want := "new"
		if c.isReplaced {
			require.NoError(t, err, "%v", c)
		} else {
			require.ErrorContains(t, err, `"chown 65532:0 file"`, "%v", c)
			want = "old"
		}
		content, err := os.ReadFile("file")
		require.NoError(t, err)
		require.Equal(t, want, string(content))
		info, err := os.Stat("file")
		require.NoError(t, err)
		require.Equal(t, c.mode, info.Mode())
		require.EqualValues(t, c.owner, info.Sys().(*syscall.Stat_t).Uid)
	}
}
