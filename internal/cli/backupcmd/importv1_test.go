package backupcmd_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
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

func TestImportStage(t *testing.T) {
	require.Equal(t, cli.Stage{Name: "layers", Done: 25 << 20, Total: 100 << 20, Unit: cli.UnitBytes, Note: "3 of 10 tags, 1 failed"},
		backupcmd.ImportStage(importv1.Progress{Tags: 10, TagsDone: 3, Failed: 1, Bytes: 100 << 20, BytesDone: 25 << 20}))
	require.Equal(t, cli.Stage{Name: "tags", Done: 3, Total: 10, Unit: "tags"}, backupcmd.ImportStage(importv1.Progress{Tags: 10, TagsDone: 3}))
}
