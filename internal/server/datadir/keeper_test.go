package datadir

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestKeeperRepeatsTheLatestWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "missing")
		k := NewKeeper(Dir{Path: dir})
		go k.Run(t.Context())
		problemsAfterRetry := func() int {
			time.Sleep(retryInterval)
			synctest.Wait()
			list, err := k.Problems(t.Context())
			require.NoError(t, err)
			return len(list)
		}
		require.Error(t, k.Set(Protections, []byte("old")))
		require.Error(t, k.Set(Protections, []byte("new")))
		require.Error(t, k.Set(Logins, []byte("logins")))
		require.Equal(t, 1, problemsAfterRetry())

		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, k.Set(Logins, nil))
		require.Zero(t, problemsAfterRetry())
		require.Equal(t, "new", filetest.Read(t, filepath.Join(dir, Protections.Name())))
		require.NoFileExists(t, filepath.Join(dir, Logins.Name()))
	})
}
