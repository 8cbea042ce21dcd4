package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// An invalid flag is rejected by name before anything is opened.
func TestImportV1RefusesBadFlags(t *testing.T) {
	for flag, want := range map[string]string{
		"--format=v2":        `--format: bad value "v2"; expected docker or oci`,
		"--library=none":     `--library: bad value "none"; expected short, full or both`,
		"--jobs=0":           "--jobs: bad value 0; expected a number from 1 to 64",
		"--rename=old":       `--rename: bad value "old"; expected OLD=NEW`,
		"--rate=fast":        `--rate: bad value "fast"; expected bytes per second, such as 50MiB`,
		"--rate=0":           `--rate: bad value "0"`,
		"team/app:not a tag": `"not a tag" is not a tag`,
	} {
		require.Contains(t, clitest.MustFail(t, "import-v1", "--data", "/nonexistent/data", flag), want, flag)
	}
}
