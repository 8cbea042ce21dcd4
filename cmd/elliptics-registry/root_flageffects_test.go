package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

// flagWarnings returns the warnings for a command line, without running the command.
func flagWarnings(t *testing.T, line ...string) string {
	root, out := rootcmd.New(), new(bytes.Buffer)
	clitest.EachCommand(root, func(cmd *cobra.Command, _ string) {
		cmd.Args, cmd.RunE = cobra.ArbitraryArgs, func(*cobra.Command, []string) error { return nil }
	})
	root.SetErr(out)
	require.Zero(t, rootcmd.Execute(t.Context(), root, line), "%s: %s", line, out)
	return out.String()
}

func TestIgnoredFlagsAreReported(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"check-config --timeout 1s":                 "--timeout has no effect without --connect",
		"check-config --timeout 1s --connect=false": "--timeout has no effect without --connect",
		"check-config --timeout 1s --connect":       "",
		"fsck --grace 48h --offline":                "--grace has no effect with --offline",
		"fsck --grace 48h":                          "",
		"import --tokens":                           "--tokens has no effect without an argument",
		"import --tokens backup":                    "",
		"import-v1 --overwrite":                     "",
		"elliptics backends defrag --id a 1":        "--id has no effect on this command",
		"elliptics read --id --namespace a key":     "--namespace has no effect with --id",
		"mirror pull --platform= a":                 "--platform is empty, and has no effect",
		"mirror pull --platform a --platform b c":   "",
		"ls --data a --data b --data c":             "--data takes one value, so only the last one has an effect",
		"ls --data a --data a -- --data":            "",
	} {
		if want != "" {
			want = "warning: " + want + "\n"
		}
		assert.Equal(t, want, flagWarnings(t, strings.Fields(line)...), line)
	}
}
