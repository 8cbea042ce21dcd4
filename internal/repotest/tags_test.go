package repotest

import (
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// testFiles returns the test files that Go builds with the given tags, relative to the root.
func testFiles(t *testing.T, tags string) []string {
	const each = `{{$.ImportPath}}/{{.}} {{end}}`
	files := goList(t, "-tags="+tags, "-f", `{{range .TestGoFiles}}`+each+`{{range .XTestGoFiles}}`+each, "./...", "./examples/distribution")
	for i, file := range files {
		files[i] = strings.TrimPrefix(file, module)
	}
	return files
}

// CI runs the tests with the tag "full" only if tools/test-long.sh finds them, and the script reads
// build constraints as text.
func TestTaggedTestsAreListed(t *testing.T) {
	longtest.Skip(t) // The quick tests need only Go.
	list := exec.CommandContext(t.Context(), "bash", "tools/test-long.sh", "--list")
	list.Dir = root
	list.Stderr = t.Output()
	out, err := list.Output()
	require.NoError(t, err)
	listed := strings.Split(string(out), "\n")

	quick := testFiles(t, "")
	tagged := slices.DeleteFunc(testFiles(t, "full"), func(file string) bool { return slices.Contains(quick, file) })
	require.NotEmpty(t, tagged)
	declaration := regexp.MustCompile(`(?m)^func ((?:Test|Example|Fuzz)\w*)\(`)
	for _, file := range tagged {
		for _, match := range declaration.FindAllStringSubmatch(filetest.Read(t, path.Join(root, file)), -1) {
			name := match[1]
			isListed := slices.Contains(listed, "./"+path.Dir(file)+" "+name)
			assert.True(t, isListed || name == "TestMain", "CI would omit %s; begin %s with \"//go:build full\"", name, file)
		}
	}
}

// The README's command tests every package of the program that has tests.
func TestTagLeavesQuickTestsInTheProgram(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const tested = `{{if and .Module .Module.Main (or .TestGoFiles .XTestGoFiles)}}{{.ImportPath}}{{end}}`
	all := goList(t, "-tags=full", "-deps", "-f", tested, "./cmd/elliptics-registry")
	require.NotEmpty(t, all)
	require.Equal(t, all, goList(t, "-deps", "-f", tested, "./cmd/elliptics-registry"))
}
