package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyOneRegistryUsesALockedDir(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state", "queue")
	open := func() (*LockedDir, error) {
		d := NewLockedDir(path)
		t.Cleanup(d.Close)
		file, err := d.Salvage(WebhookQueue)
		if err == nil {
			err = file.Close()
		}
		return d, err
	}
	first, err := open()
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.NoDirExists(t, path)
	require.NoError(t, first.Append(WebhookQueue, []byte("event")))

	second, err := open()
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorIs(t, second.Append(WebhookQueue, []byte("event")), errNotOwned)
	first.Close()
	require.ErrorContains(t, second.Claim(), "another registry uses", "it has not read the queue")
	require.NoError(t, second.Remove(WebhookQueue))

	restarted, err := open()
	require.NoError(t, err)
	require.NoError(t, restarted.Claim())
	if runtime.GOOS != "windows" { // Windows cannot remove an open file.
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, second.Claim())
		require.ErrorContains(t, restarted.Claim(), "was removed")
	}
}
