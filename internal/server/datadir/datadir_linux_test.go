package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each file keeps its name and its mode, even if it replaces a named pipe, which is never opened.
func TestNamesAndModes(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0))
	d := Dir{Path: t.TempDir()}
	for _, want := range []struct {
		file File
		name string
		mode fs.FileMode
	}{
		{Logins, "logins.json", 0o644}, {Protections, "protections.json", 0o644}, {Address, "registry.json", 0o644},
		{StatusKey, "status.key", 0o600}, {Starts, "starts", 0o600}, {Habits, "habits", 0o600}, {ReachedHost, "reached-host", 0o644},
		{WebhookQueue, "webhook-queue", 0o600}, {NextWebhookQueue, "webhook-queue.next", 0o600},
	} {
		path := filepath.Join(d.Path, want.name)
		require.NoError(t, syscall.Mkfifo(path, 0o666))
		_, err := want.file.Read(d.Path)
		require.ErrorContains(t, err, "not a regular file")

		require.NoError(t, d.Write(want.file, []byte("content")))
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.Equal(t, want.mode, info.Mode(), want.name)
		content, err := want.file.Read(d.Path)
		require.NoError(t, err)
		require.Equal(t, "content", string(content))
	}
}
