//go:build unix

package access

import (
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// If root runs a command before the registry has created its audit log, the registry can still
// write to the log. No file outside the directory changes its owner.
func TestAuditLogMadeByRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change a file's owner")
	}
	const service = 54321
	dir := t.TempDir()
	require.NoError(t, os.Chown(dir, service, service))
	owner := func(file string) int {
		info, err := os.Stat(file)
		require.NoError(t, err)
		return int(info.Sys().(*syscall.Stat_t).Uid)
	}
	write := func(file string) {
		a, err := OpenAudit(file, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		a.Write(Record{Action: ActionPurge})
		require.Contains(t, filetest.Read(t, file), ActionPurge)
	}
	write(filepath.Join(dir, "audit.log"))
	require.Equal(t, service, owner(filepath.Join(dir, "audit.log")))

	elsewhere := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.Symlink(elsewhere, filepath.Join(dir, "link.log")))
	write(filepath.Join(dir, "link.log"))
	require.Equal(t, 0, owner(elsewhere))
}

// The registry's user owns the directory of the log. With a symbolic link, that user must not be
// able to make a command that runs as root write to any other file.
func TestRootIgnoresLinkOfAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change a link's owner")
	}
	const service = 54321
	elsewhere := filepath.Join(t.TempDir(), "file")
	link := filepath.Join(t.TempDir(), "audit.log")
	require.NoError(t, os.Symlink(elsewhere, link))
	require.NoError(t, os.Lchown(link, service, service))

	_, err := openLog(link)
	require.ErrorContains(t, err, "is a symbolic link of another user")
	require.NoFileExists(t, elsewhere)
}
