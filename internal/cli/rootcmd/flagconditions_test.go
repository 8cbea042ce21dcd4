package rootcmd

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// If the help of a flag names another flag, the two usually interact. The command must then either
// refuse a combination without effect, or have an entry in flagConditions.
func TestDependentFlagsHaveACondition(t *testing.T) {
	t.Parallel()
	checkedByTheCommand := []string{"cluster status --timeout", "export --keep", "garbage-collect --include-expired", "import --password-file", "merge --node", "undelete --cleanup"}
	independent := []string{"elliptics iterate --to", "fsck --dry-run", "health --listen", "import --connections", "merge --dry-run", "node --listen", "rm --yes", "user add --adopt"}
	otherFlag := regexp.MustCompile(`--[a-z]`)
	root := New()
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		name := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			listed := slices.ContainsFunc(flagConditions, func(u unusedFlags) bool { return u.Command == name && slices.Contains(u.Flags, f.Name) })
			if otherFlag.MatchString(f.Usage) && f.Name != "data" { // local.Flags.load checks --data.
				assert.True(t, listed || slices.Contains(slices.Concat(checkedByTheCommand, independent), name+" --"+f.Name), "%s --%s: %s", name, f.Name, f.Usage)
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	for _, cmd := range root.Commands() {
		visit(cmd)
	}
	for _, u := range flagConditions {
		cmd, rest, err := root.Find(strings.Fields(u.Command))
		require.NoError(t, err)
		require.Empty(t, rest, u.Command)
		for _, name := range slices.Concat(u.Flags, []string{u.With, u.Without}) {
			assert.True(t, name == "" || cmd.Flag(name) != nil, "%s has no flag --%s", u.Command, name)
		}
	}
}
