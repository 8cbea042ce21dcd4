//go:build unix

package main

import (
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

// The remedy saves the images, and until then the registry acknowledges no further push.
func TestDeletedDataFilesAreAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := startSite(t, "embedded", "")[0]
	pushTestImage(t, []*testMember{m})
	m.status().AwaitHealthy(t)

	require.NoError(t, filepath.WalkDir(m.data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		return os.RemoveAll(path)
	}))
	m.status().Rehearse(t, "storage-files-missing", func(problem.Problem) {
		m.api().Expect(http.StatusServiceUnavailable, "PUT", "/v2/app/manifests/later", registrytest.Index().Content, "Content-Type", ociIndex)
		saved := filepath.Join(t.TempDir(), "saved")
		m.run(0, "export", saved)
		m.kill()
		require.NoError(t, os.Rename(m.data, m.data+".old"))
		m.start()
		m.await("/readyz")
		m.run(0, "import", saved)
	})
	m.await("/v2/app/manifests/latest")
}
