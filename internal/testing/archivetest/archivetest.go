// Package archivetest unpacks the stores that earlier versions have written. See testdata/stores.
package archivetest

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Unpack extracts a .tar.gz file into a temporary directory. It returns the archived time of each
// entry, by its slash-separated name, and does not apply these times.
func Unpack(t testing.TB, file string) (dir string, modified map[string]time.Time) {
	t.Helper()
	compressed, err := os.Open(file)
	require.NoError(t, err)
	defer compressed.Close()
	z, err := gzip.NewReader(compressed)
	require.NoError(t, err)
	dir = t.TempDir()
	modified = make(map[string]time.Time)
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return dir, modified
		}
		require.NoError(t, err)
		modified[h.Name] = h.ModTime
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			require.NoError(t, os.Mkdir(name, 0o700))
			continue
		}
		content, err := io.ReadAll(archive)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(name, content, 0o600))
	}
}
