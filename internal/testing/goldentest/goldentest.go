// Package goldentest compares golden files, which are generated and committed, with what the
// program produces now. "make generate" rewrites them, by running the tests in every file that
// uses this package.
package goldentest

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// Advice ends the message of a test that has found an outdated file.
const Advice = `if the change is intended, run "make generate"`

// Updating reports whether tests should rewrite their golden files.
func Updating() bool { return os.Getenv("UPDATE_GOLDEN") != "" }

// Check fails the test unless the file has the given content. If Updating is true, it writes the
// file instead.
func Check(t testing.TB, file, content string) {
	t.Helper()
	if Updating() {
		require.NoError(t, os.WriteFile(file, []byte(content), 0o644))
		return
	}
	stored, err := os.ReadFile(file)
	require.NoError(t, err, Advice)
	require.Equal(t, string(stored), content, "%s is outdated; %s", file, Advice)
}
