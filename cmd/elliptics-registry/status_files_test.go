//go:build unix

package main

import (
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The remedy saves the images, and until then the registry acknowledges no further push.
func TestDeletedDataFilesAreAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "")[0]
	clitest.PushTestImage(t, []*clitest.Member{m})
	m.Status().AwaitHealthy(t)

	require.NoError(t, filepath.WalkDir(m.Data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		return os.RemoveAll(path)
	}))
	m.Status().Rehearse(t, "storage-files-missing", func(problem.Problem) {
		m.API().Expect(http.StatusOK, "GET", "/readyz", nil) // A restart would lose the images.
		m.API().Expect(http.StatusServiceUnavailable, "PUT", "/v2/app/manifests/later", registrytest.Index().Content, "Content-Type", clitest.OciIndex)
		saved := filepath.Join(t.TempDir(), "saved")
		m.Run(0, "export", saved)
		m.Kill()
		require.NoError(t, os.Rename(m.Data, m.Data+".old"))
		m.Start()
		m.Await("/readyz")
		m.Run(0, "import", saved)
	})
	m.Await("/v2/app/manifests/latest")
}

// A process on another machine can replace the claim of a suspended owner.
func TestTakenOverDirectoryIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "")[0]
	clitest.PushTestImage(t, []*clitest.Member{m})
	m.Status().AwaitHealthy(t)
	files := func() (paths []string) {
		require.NoError(t, filepath.WalkDir(m.Data, func(path string, _ fs.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		}))
		return paths
	}

	require.NoError(t, os.WriteFile(filepath.Join(m.Data, "node.owner"), []byte(`{"token":"other","host":"nas","released":true}`), 0o600))
	m.Status().Rehearse(t, "storage-taken-over", func(problem.Problem) {
		require.Contains(t, m.API().Expect(http.StatusServiceUnavailable, "GET", "/readyz", nil).Text(), "taken over")
		before := files()
		m.API().Expect(http.StatusServiceUnavailable, "PUT", "/v2/app/manifests/later", registrytest.Index().Content, "Content-Type", clitest.OciIndex)
		require.NoError(t, m.Process.Process.Signal(os.Interrupt))
		require.Error(t, m.Process.Wait())
		require.Equal(t, before, files(), "the stop removes nothing")
		m.Start()
		m.Await("/readyz")
		m.Run(0, "repair")
	})
	m.Await("/v2/app/manifests/latest")
}
