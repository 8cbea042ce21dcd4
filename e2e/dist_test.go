//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// dist returns the directory with the output of `make dist` for this platform. That output is built
// once, unless ELLIPTICS_DIST names an existing directory.
func dist(t *testing.T) string {
	t.Helper()
	if dir := os.Getenv("ELLIPTICS_DIST"); dir != "" {
		return dir
	}
	dir, err := builtDist()
	require.NoError(t, err)
	return dir
}

var builtDist = sync.OnceValues(func() (string, error) {
	dir := filepath.Join(bin, "dist") // removed together with the built programs
	return dir, buildDist("..", dir, "linux/"+runtime.GOARCH)
})

// buildDist builds the release artifacts from the repository at dir.
func buildDist(dir, out string, targets ...string) error {
	_, err := output("go", "-C", filepath.Join(dir, "tools/dist"), "run", ".", "-targets", strings.Join(targets, ","), "-out", out)
	return err
}

// distFile returns the only release artifact that matches a pattern.
func distFile(t *testing.T, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dist(t), pattern))
	require.NoError(t, err)
	require.Len(t, found, 1, "%s in %s", pattern, dist(t))
	return found[0]
}

// The same commit builds identical artifacts, wherever it is checked out.
func TestDistIsReproducible(t *testing.T) {
	t.Parallel()
	if status := must(t, nil, "git", "status", "--porcelain", "--untracked-files=no"); status != "" {
		t.Skip("files were changed: there is no commit to compare with")
	}
	clone := filepath.Join(t.TempDir(), "elsewhere")
	must(t, nil, "git", "clone", "-q", "..", clone)

	// The image's index depends on the platforms, so build the same ones. Each has an SBOM.
	want := filetest.Read(t, filepath.Join(dist(t), "SHA256SUMS"))
	var targets []string
	for _, sbom := range regexp.MustCompile(`_([a-z]+)_([a-z0-9]+)\.cdx\.json`).FindAllStringSubmatch(want, -1) {
		targets = append(targets, sbom[1]+"/"+sbom[2])
	}
	again := filepath.Join(t.TempDir(), "dist")
	require.NoError(t, buildDist(clone, again, targets...))

	got := filetest.Read(t, filepath.Join(again, "SHA256SUMS"))
	require.GreaterOrEqual(t, strings.Count(got, "\n"), 5, "program, SBOM, two packages, image")
	require.Equal(t, want, got)
}
