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
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// The remedy saves the images, and until then the registry acknowledges no further push.
func TestDeletedDataFilesAreAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, address := t.TempDir(), porttest.Address(t)
	m := &testMember{t: t, data: filepath.Join(dir, "data"), config: filepath.Join(dir, "config.yml"), base: "http://" + address}
	require.NoError(t, os.WriteFile(m.config, []byte("version: 0.1\nhttp: {addr: '"+address+"'}\nstorage: {elliptics: {embedded: "+m.data+"}}\n"), 0o600))
	m.start()
	defer m.kill()
	m.await("/readyz")
	pushTestImage(t, []*testMember{m})
	m.status().AwaitHealthy(t)

	require.NoError(t, filepath.WalkDir(m.data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		return os.RemoveAll(path)
	}))
	c := &client{t: t, base: m.base}
	const index = `{"schemaVersion":2,"mediaType":"` + ociIndex + `","manifests":[]}`

	m.status().Rehearse(t, "storage-files-missing", func(problem.Problem) {
		c.do("PUT", "/v2/app/manifests/later", ociIndex, index, http.StatusServiceUnavailable)
		saved := filepath.Join(dir, "saved")
		m.run(0, "export", saved)
		m.kill()
		require.NoError(t, os.Rename(m.data, m.data+".old"))
		m.start()
		m.await("/readyz")
		m.run(0, "import", saved)
	})
	m.await("/v2/app/manifests/latest")
}
