// Package plantedtest compiles deliberate bugs into a package, so that a test can check that a
// simulation finds them. It uses the -overlay flag of the go command, so the production code needs
// no switches for these bugs.
package plantedtest

import (
	"encoding/json"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Edit replaces the text Old, which must occur exactly once in File, with the text New. The path
// File is relative to the package under test. In New, the placeholder OLD stands for the replaced
// text, and the placeholder BUG stands for a condition that is true while the bug is enabled.
type Edit struct{ File, Old, New string }

// Sources maps the path of each source file with planted bugs to the file's modified text.
type Sources map[string]string

// Plant adds a bug with the given name by applying the edits to s. It fails the test unless the old
// text of each edit occurs exactly once in its file.
func (s Sources) Plant(t *testing.T, bug string, edits ...Edit) {
	for _, e := range edits {
		if s[e.File] == "" {
			source, err := os.ReadFile(e.File)
			require.NoError(t, err)
			parsed, err := parser.ParseFile(token.NewFileSet(), e.File, source, parser.PackageClauseOnly)
			require.NoError(t, err)
			s[e.File] = string(source)
			s[filepath.Join(filepath.Dir(e.File), "planted.go")] = fmt.Sprintf("package %s\nimport \"os\"\nvar plantedBug = os.Getenv(\"PLANTED_BUG\")\n", parsed.Name)
		}
		require.Equal(t, 1, strings.Count(s[e.File], e.Old), "occurrences of %q in %s", e.Old, e.File)
		replacement := strings.NewReplacer("OLD", e.Old, "BUG", fmt.Sprintf("(plantedBug == %q)", bug)).Replace(e.New)
		s[e.File] = strings.Replace(s[e.File], e.Old, replacement, 1)
	}
}

// Program is the path of a test binary with planted bugs.
type Program string

// Build compiles the tests of the current package with the changed sources.
func (s Sources) Build(t *testing.T) Program {
	dir, replace := t.TempDir(), map[string]string{}
	for file, source := range s {
		original, err := filepath.Abs(file)
		require.NoError(t, err)
		replace[original] = filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		require.NoError(t, os.WriteFile(replace[original], []byte(source), 0o600))
	}
	content, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	overlay, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "planted.exe")
	require.NoError(t, os.WriteFile(overlay, content, 0o600))
	out, err := exec.CommandContext(t.Context(), "go", "test", "-tags=full", "-vet=off", "-overlay", overlay, "-c", "-o", program, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return Program(program)
}

// Run runs the tests with one bug enabled, until the first failure, and returns their output.
func (p Program) Run(t *testing.T, bug string, args ...string) string {
	run := exec.CommandContext(t.Context(), string(p), append([]string{"-test.failfast"}, args...)...)
	run.Env = append(os.Environ(), "PLANTED_BUG="+bug)
	out, _ := run.CombinedOutput() // The caller expects a failure, and examines the output.
	return string(out)
}
