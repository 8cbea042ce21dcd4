//go:build e2e

package e2e

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestHelm(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	dir := t.TempDir()
	env := []string{"HELM_CACHE_HOME=" + filepath.Join(dir, "cache"), "HELM_CONFIG_HOME=" + filepath.Join(dir, "config"), "HELM_DATA_HOME=" + filepath.Join(dir, "data")}
	chart := filepath.Join(dir, "web")
	must(t, env, "helm", "create", chart)
	must(t, env, "helm", "package", chart, "--version", "1.2.3+build.4", "--destination", dir)
	packed := filepath.Join(dir, "web-1.2.3+build.4.tgz")
	repo := "oci://" + p.addr + "/charts"
	must(t, env, "helm", "push", "--plain-http", packed, repo)
	require.Contains(t, must(t, env, "helm", "show", "chart", "--plain-http", repo+"/web", "--version", "1.2.3+build.4"), "name: web")

	out := t.TempDir()
	must(t, env, "helm", "pull", "--plain-http", repo+"/web", "--version", "1.2.3+build.4", "--destination", out)
	want := filetest.Read(t, packed)
	got := filetest.Read(t, filepath.Join(out, "web-1.2.3+build.4.tgz"))
	require.Equal(t, want, got)

	// Helm finds the newest version through the tag list.
	must(t, env, "helm", "package", chart, "--version", "1.10.0", "--destination", dir)
	must(t, env, "helm", "push", "--plain-http", filepath.Join(dir, "web-1.10.0.tgz"), repo)
	require.Contains(t, must(t, env, "helm", "show", "chart", "--plain-http", repo+"/web"), "version: 1.10.0")
}
