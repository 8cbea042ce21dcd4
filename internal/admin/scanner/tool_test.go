package scanner

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestIgnoredSettingsCauseAWarning(t *testing.T) {
	for _, c := range []struct{ tool, file, variable string }{{"grype", ".grype.yaml", "GRYPE_CONFIG"}, {"trivy", "trivy.yaml", "TRIVY_CONFIG"}} {
		dir := t.TempDir()
		t.Chdir(dir)
		t.Setenv(c.variable, "")
		require.NoError(t, os.WriteFile(c.tool, nil, 0o700))
		tool, err := FindTool(filepath.Join(dir, c.tool))
		require.NoError(t, err)
		require.Empty(t, tool.Warning())

		require.NoError(t, os.WriteFile(c.file, nil, 0o600))
		require.Contains(t, tool.Warning(), "set "+c.variable+"="+c.file)
		t.Setenv(c.variable, c.file)
		require.Empty(t, tool.Warning())
	}
}

func TestAutoFindsTheInstalledScanner(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	_, err := FindTool("auto")
	require.ErrorContains(t, err, "neither grype nor trivy is in the PATH")
	for _, name := range []string{"trivy", "grype"} { // With both, Grype is used.
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, nil, 0o700))
		tool, err := FindTool("auto")
		require.NoError(t, err)
		require.Equal(t, path, tool.path)
	}
}

func TestTrivysEnvironmentOverridesItsFile(t *testing.T) {
	t.Setenv("TRIVY_CONFIG", filetest.Temp(t, "trivy.yaml", "cache: {dir: /file}\ndb: {skip-update: true, java-skip-update: true}"))
	t.Setenv("TRIVY_CACHE_DIR", "")
	t.Setenv("TRIVY_SKIP_DB_UPDATE", "")
	t.Setenv("TRIVY_SKIP_JAVA_DB_UPDATE", "false")
	want, err := filepath.Abs("/file")
	require.NoError(t, err)
	require.Equal(t, &trivyCache{dir: want, skipsUpdate: true}, findTrivyCache())
}
