package rootcmd_test

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

// Command lines written for earlier versions keep working.
func TestLegacyArguments(t *testing.T) {
	for given, want := range map[string]string{
		"fsck --json out.json":                   "fsck --report=out.json",
		"scrub --json=out.json --rate 1MiB":      "scrub --report=out.json --rate 1MiB",
		"scrub --json -":                         "scrub --report=-",
		"fsck --json":                            "fsck --json",
		"fsck --json --repair":                   "fsck --json --repair",
		"fsck --json=true":                       "fsck --json=true",
		"--log-format json fsck --json out.json": "--log-format json fsck --report=out.json",
		"du --json shop":                         "du --json shop",
		"elliptics iterate --json --data":        "elliptics iterate --json --with-data",
		"elliptics iterate --data --json":        "elliptics iterate --with-data --json",
		"elliptics iterate --data=true --json":   "elliptics iterate --with-data=true --json",
		"elliptics iterate --data false":         "elliptics iterate --with-data=false",
		"elliptics iterate --data node1 --json":  "elliptics iterate --data node1 --json",
		"elliptics iterate --data=node1":         "elliptics iterate --data=node1",
		"elliptics read --data node1 key":        "elliptics read --data node1 key",
		"fsck -- --json out.json":                "fsck -- --json out.json",
		"sevre --json out.json":                  "sevre --json out.json",
	} {
		require.Equal(t, strings.Fields(want), rootcmd.TranslateOldArguments(rootcmd.New(), strings.Fields(given)), given)
	}
}

func TestLegacyFlags(t *testing.T) {
	data := clitest.MakeStore(t)
	r := clitest.RunProgram(t, nil, "garbage-collect", "-m", "--grace", "2h", "--data", data).Expect(t, 0)
	require.Contains(t, r.ErrOut, "use a retention rule with untagged")
	require.Contains(t, r.ErrOut, "storage.elliptics.keepdeleted")

	file := filepath.Join(t.TempDir(), "report.json")
	r = clitest.MustRun(t, "fsck", "--json", file, "--data", data)
	require.Contains(t, r.Out, "nothing found", "the text is printed as well")
	require.True(t, json.Valid([]byte(filetest.Read(t, file))))

	config := clitest.ConfigOf(t, data)
	clitest.MustRun(t, "elliptics", "write", "greeting", file, "--config", config)
	r = clitest.MustRun(t, "elliptics", "iterate", "--config", config, "--json", "--data")
	require.Contains(t, r.Out, `"data":"`)
}
