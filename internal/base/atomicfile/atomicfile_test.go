package atomicfile

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWriteLeavesNoTemporaryFile(t *testing.T) {
	dir := t.TempDir()
	file, subdir := filepath.Join(dir, "file"), filepath.Join(dir, "subdir")
	require.NoError(t, CheckWritable(file))
	require.Error(t, CheckWritable(filepath.Join(subdir, "file")))

	for _, content := range []string{"the old content", "new"} {
		require.NoError(t, Write(file, []byte(content), 0o600))
		got, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, content, string(got))
	}

	require.NoError(t, os.Mkdir(subdir, 0o700))
	require.Error(t, Write(subdir, nil, 0o600), "the rename fails")
	names, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	require.Equal(t, []string{file, subdir}, names)
}
