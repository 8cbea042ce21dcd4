package fileversion_test

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fileversion"
)

func TestChangeWithTheSameTimeAndSize(t *testing.T) {
	file := filepath.Join(t.TempDir(), "users")
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
		require.NoError(t, os.Chtimes(name, time.Unix(1, 0), time.Unix(1, 0)))
	}
	current := func() fileversion.Version {
		v, err := fileversion.Of(file)
		require.NoError(t, err)
		return v
	}
	write(file, "one")
	first := current()
	require.True(t, first.Equal(current()))
	require.False(t, first.Equal(fileversion.Version{}))

	write(file+".new", "two")
	require.NoError(t, os.Rename(file+".new", file))
	second := current()
	require.False(t, second.Equal(first))

	if runtime.GOOS == "linux" {
		require.Eventually(t, func() bool { // The kernel's clock for files is coarse.
			write(file, "six")
			return !second.Equal(current())
		}, time.Minute, time.Millisecond)
	}
}
