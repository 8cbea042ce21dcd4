package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

func TestHelpStartsWithServeAndMarksURLs(t *testing.T) {
	help := clitest.MustRun(t, "--help").Out
	assert.Regexp(t, `Run:\n  serve +\w.*\n  init +\w`, help)
	assert.Regexp(t, `\n  token +\* \w`, help)
	assert.Contains(t, help, target.URLVariable)
	assert.Regexp(t, `(?s)\n  check +\w.*\n  block +\* \w`, clitest.MustRun(t, "mirror", "--help").Out)
	assert.NotContains(t, clitest.MustRun(t, "bucket", "--help").Out, target.URLVariable)
}

func TestNounsAcceptTheSameVerbs(t *testing.T) {
	root := rootcmd.New()
	for typed, meant := range map[string]string{
		"user ls": "list", "user create": "add", "user delete": "rm", "token add": "create", "token remove": "revoke",
		"repository delete": "rm", "cluster rm": "remove", "exception delete": "withdraw",
		"team retention ls": "list", "team retention show": "list", "team add-member": "add", "team remove-member": "rm-member",
	} {
		cmd, _, err := root.Find(strings.Fields(typed))
		require.NoError(t, err)
		assert.Equal(t, meant, cmd.Name(), typed)
	}
	clitest.EachCommand(root, func(cmd *cobra.Command, name string) {
		for _, verb := range append([]string{cmd.Name()}, cmd.Aliases...) {
			found, _, _ := cmd.Parent().Find([]string{verb})
			assert.Same(t, cmd, found, "another command has the name %q of %q", verb, name)
		}
	})
}

func TestMainHelpNamesRareCommandsOnOneLine(t *testing.T) {
	help := clitest.MustRun(t, "--help").Out
	everyday, rest, _ := strings.Cut(help, "More commands:\n")
	line, _, _ := strings.Cut(rest, "\n")
	assert.Contains(t, line, "dismiss*, elliptics, ", "the mark of a command that takes a URL")
	rare := strings.Split(strings.TrimSpace(strings.ReplaceAll(line, "*", "")), ", ")
	require.Contains(t, rare, "merge")
	assert.NotRegexp(t, `:\n\n`, everyday, "a group is empty")
	assert.Subset(t, completions(t, ""), rare)
	for _, cmd := range rootcmd.New().Commands() {
		if cmd.GroupID != "" {
			isListed := strings.Contains(everyday, "\n  "+cmd.Name()+" ")
			assert.NotEqual(t, isListed, slices.Contains(rare, cmd.Name()), "the help must name %q once", cmd.Name())
		}
	}
}
