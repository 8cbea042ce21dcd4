package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

func TestCommandsDeclareWhetherTheyOnlyRead(t *testing.T) {
	for line, want := range map[string]bool{
		"ls": true, "rm": false, "rm --dry-run": false,
		"fsck": true, "fsck --repair": false, "fsck --repair=false": true, "fsck --rewrite-future": false,
		"scrub": false, "scrub --dry-run": true, "repair": false, "repair --dry-run": true,
	} {
		cmd, flags, err := rootcmd.New().Find(strings.Fields(line))
		require.NoError(t, err)
		require.NoError(t, cmd.ParseFlags(flags))
		assert.Equal(t, want, cli.OnlyReads(cmd), line)
	}
	clitest.EachCommand(rootcmd.New(), func(cmd *cobra.Command, name string) {
		onlyReads := cli.OnlyReads(cmd) // This panics if the declaration names an unknown flag.
		assert.True(t, onlyReads || cmd.Name() != "list", "declare %q with cli.ReadOnly", name)
	})
}
