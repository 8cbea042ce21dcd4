package rootcmd_test

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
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

// If the help of a flag names another flag, the two usually interact. The command must then either
// refuse a combination without effect, or have an entry in rootcmd.flagConditions.
func TestDependentFlagsHaveACondition(t *testing.T) {
	t.Parallel()
	checkedByTheCommand := []string{"cluster status --timeout", "export --keep", "garbage-collect --include-expired", "import --password-file", "merge --node", "rm --yes", "undelete --cleanup"}
	independent := []string{"elliptics iterate --to", "fsck --dry-run", "health --listen", "import --connections", "merge --dry-run", "node --listen"}
	otherFlag := regexp.MustCompile(`--[a-z]`)
	root := rootcmd.New()
	clitest.EachCommand(root, func(cmd *cobra.Command, name string) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			listed := slices.ContainsFunc(rootcmd.FlagConditions, func(u rootcmd.UnusedFlags) bool { return u.Command == name && slices.Contains(u.Flags, f.Name) })
			if otherFlag.MatchString(f.Usage) && f.Name != "data" { // local.Flags.load checks --data.
				assert.True(t, listed || slices.Contains(slices.Concat(checkedByTheCommand, independent), name+" --"+f.Name), "%s --%s: %s", name, f.Name, f.Usage)
			}
		})
	})
	for _, u := range rootcmd.FlagConditions {
		cmd, rest, err := root.Find(strings.Fields(u.Command))
		require.NoError(t, err)
		require.Empty(t, rest, u.Command)
		for _, name := range slices.Concat(u.Flags, []string{u.With, u.Without}) {
			assert.True(t, name == "" || cmd.Flag(name) != nil, "%s has no flag --%s", u.Command, name)
		}
	}
}
