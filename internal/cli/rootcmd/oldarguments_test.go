package rootcmd

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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
		require.Equal(t, strings.Fields(want), translateOldArguments(New(), strings.Fields(given)), given)
	}
}
