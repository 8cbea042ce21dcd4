package servecmd

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestProjectedVolumeReportsEachUpdate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	update := func(version string) { // as the kubelet does
		require.NoError(t, os.Symlink(version, filepath.Join(dir, "..data_tmp")))
		require.NoError(t, os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))
	}
	update("..1")
	volume := newProjectedVolume(filepath.Join(dir, "config.yml"))
	update("..2") // while the registry is starting
	var reloads atomic.Int32
	stop := volume.onUpdate(time.Millisecond, func() { reloads.Add(1) })
	require.Eventually(t, func() bool { return reloads.Load() == 1 }, time.Minute, time.Millisecond)
	update("..3")
	require.Eventually(t, func() bool { return reloads.Load() >= 2 }, time.Minute, time.Millisecond)
	stop()
	require.EqualValues(t, 2, reloads.Load())
}
