package unixsock

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// deep returns a socket path that is too long for a socket address.
func deep(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), strings.Repeat("d", 200), strings.Repeat("e", 200))
	require.NoError(t, os.MkdirAll(dir, 0o755))
	return filepath.Join(dir, "node.sock")
}

func talk(t *testing.T, l *Listener, path string) {
	t.Helper()
	nc, err := Dial(t.Context(), path)
	require.NoError(t, err)
	defer nc.Close()
	other, err := l.Accept()
	require.NoError(t, err)
	_, err = other.Write([]byte("hello"))
	require.NoError(t, err)
	require.NotEmpty(t, Peer(other.(*net.UnixConn)))
	require.NoError(t, other.Close())
	b, err := io.ReadAll(nc)
	require.NoError(t, err)
	require.Equal(t, "hello", string(b))
}

func TestSocket(t *testing.T) {
	for name, path := range map[string]string{"short": filepath.Join(t.TempDir(), "s"), "long": deep(t)} {
		t.Run(name, func(t *testing.T) {
			l, err := Listen(path)
			require.NoError(t, err)
			require.Equal(t, path, l.Addr().String())
			info, err := os.Lstat(path)
			require.NoError(t, err)
			require.Equal(t, os.FileMode(0o600), info.Mode().Perm(), "no other user may connect")
			talk(t, l, path)
			_, err = Listen(path)
			require.ErrorContains(t, err, "another process listens")
			require.NoError(t, l.Close())
			_, err = Dial(t.Context(), path)
			require.ErrorIs(t, err, os.ErrNotExist)
			require.ErrorContains(t, err, path)
			entries, err := os.ReadDir(filepath.Dir(path))
			require.NoError(t, err)
			require.Empty(t, entries, "nothing is left behind")
		})
	}
}

// A killed process leaves its socket behind.
func TestSocketIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	dead, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	require.NoError(t, err)
	dead.SetUnlinkOnClose(false)
	require.NoError(t, dead.Close())
	l, err := Listen(path)
	require.NoError(t, err)
	talk(t, l, path)
	require.NoError(t, l.Close())

	require.NoError(t, os.WriteFile(path, []byte("precious"), 0o600))
	_, err = Listen(path)
	require.ErrorContains(t, err, "not a socket")
	require.Equal(t, "precious", filetest.Read(t, path))
}

func TestWithoutProc(t *testing.T) {
	path := deep(t)
	l, err := Listen(path)
	require.NoError(t, err)
	defer l.Close()
	short, done, err := shortenByLink(filepath.Dir(path), filepath.Base(path))
	require.NoError(t, err)
	nc, err := net.Dial("unix", short)
	require.NoError(t, err)
	require.NoError(t, nc.Close())
	done()
	_, err = os.Lstat(short)
	require.ErrorIs(t, err, os.ErrNotExist)
}
