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

// checkFlags returns the exit status and the messages for a command line, without running it.
func checkFlags(t *testing.T, line string) (int, string) {
	root, out := rootcmd.New(), new(bytes.Buffer)
	clitest.EachCommand(root, func(cmd *cobra.Command, _ string) {
		cmd.Args, cmd.RunE = cobra.ArbitraryArgs, func(*cobra.Command, []string) error { return nil }
	})
	root.SetErr(out)
	status := rootcmd.Execute(t.Context(), root, strings.Fields(line))
	return status, out.String()
}

func TestFlagsWithoutEffectAreRefused(t *testing.T) {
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
		"ls --data a --data a -- --data":            "",
	} {
		wantStatus := 0
		if want != "" {
			wantStatus, want = 2, "elliptics-registry: "+want+"\n"
		}
		status, out := checkFlags(t, line)
		assert.Equal(t, wantStatus, status, line)
		assert.Equal(t, want, out, line)
	}
}

func TestOverriddenFlagsAreReported(t *testing.T) {
	t.Parallel()
	status, out := checkFlags(t, "ls --data a --data b --data c")
	require.Zero(t, status)
	require.Equal(t, "warning: --data takes one value, so only the last one has an effect\n", out)
}
