package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// A usage error is one line that gives the mistake, a suggestion, and where to find help. No work
// is started.
func TestUsageErrors(t *testing.T) {
	dir := t.TempDir()
	other := filetest.Write(t, filepath.Join(dir, "other.yml"), "version: 0.1\nstorage: {elliptics: {nodse: 'a:1:2'}}\n")
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"sevre"}, `unknown command "sevre"; did you mean serve? (see elliptics-registry --help)`},
		{[]string{"sevre", "--data", dir}, `unknown command "sevre"; did you mean serve? (see elliptics-registry --help)`},
		{[]string{"help", "sevre"}, `unknown command "sevre"; did you mean serve? (see elliptics-registry --help)`},
		{[]string{"elliptics", "raed", "key"}, `unknown command "raed"; did you mean read? (see elliptics-registry elliptics --help)`},
		{[]string{"elliptics", "backends", "enabel", "a", "1"}, `unknown command "enabel"; did you mean enable? (see elliptics-registry elliptics backends --help)`},
		{[]string{"elliptics", "frobnicate"}, `unknown command "frobnicate"; known are backends, iterate, lookup, read, remove, routes, stat, write (see elliptics-registry elliptics --help)`},
		{[]string{"repository", "ls"}, `unknown command "ls"; known are rm (see elliptics-registry repository --help)`},
		{[]string{"gc", "--lisen"}, `unknown flag --lisen (see elliptics-registry garbage-collect --help)`},
		{[]string{"serve", "--lisen", "5000"}, `unknown flag --lisen; did you mean --listen? (see elliptics-registry serve --help)`},
		{[]string{"serve", "-listen", "5000"}, `unknown flag -listen; did you mean --listen? (see elliptics-registry serve --help)`},
		{[]string{"serve", "--port", "5001"}, `unknown flag --port; did you mean --listen? (see elliptics-registry serve --help)`},
		{[]string{"fsck", "--directory", dir}, `unknown flag --directory; did you mean --data? (see elliptics-registry fsck --help)`},
		{[]string{"search", "--config", other}, `unknown flag --config; this command needs the registry's URL instead (see elliptics-registry search --help)`},
		{[]string{"fsck", "--frobnicate"}, `unknown flag --frobnicate (see elliptics-registry fsck --help)`},
		{[]string{"--vresion"}, `unknown flag --vresion; did you mean --version? (see elliptics-registry --help)`},
		{[]string{"fsck", "all"}, `wrong number of arguments: expected "elliptics-registry fsck" (see elliptics-registry fsck --help)`},
		{[]string{"check-config", other, other}, `wrong number of arguments: expected "elliptics-registry check-config [FILE]" (see elliptics-registry check-config --help)`},
		{[]string{"check-config", "--config", other}, `unknown flag --config; give the file without it, as in check-config [FILE] (see elliptics-registry check-config --help)`},
		{[]string{"serve", other}, `unexpected "` + other + `"; did you mean --config ` + other + `? (see elliptics-registry serve --help)`},
		{[]string{"garbage-collect", other}, `unexpected "` + other + `"; did you mean --config ` + other + `? (see elliptics-registry garbage-collect --help)`},
		{[]string{"fsck", "–config", other}, `"–config" begins with a typographic dash; write --config`},
		{[]string{"serve", ":5000"}, `unexpected ":5000"; did you mean --listen :5000? (see elliptics-registry serve --help)`},
		{[]string{"completion", "tcsh"}, `unknown command "tcsh"; did you mean bash? (see elliptics-registry completion --help)`},
		{[]string{"serve", "--config"}, `--config: a value is missing (see elliptics-registry serve --help)`},
		{[]string{"fsck", "--grace", "soon"}, `--grace: bad value "soon"; expected a duration, such as 90m, 12h, or 7d`},
		{[]string{"scrub", "--parallel", "many"}, `--parallel: bad value "many"; expected a number`},
		{[]string{"elliptics", "routes", "--group", "-1"}, `--group: bad value "-1"; expected a number`},
		{[]string{"fsck", "--config", other, "--data", dir}, `--config and --data cannot be combined: the data directory is storage.elliptics.embedded in the configuration`},
		{[]string{"fsck", "--config", other}, other + `:2: storage.elliptics.nodse: unknown key; did you mean nodes?`},
		{[]string{"scrub", "--config", filepath.Join(dir, "none.yml")}, `configuration: open ` + filepath.Join(dir, "none.yml") + `: no such file or directory`},
		{[]string{"import-v1", "--data", dir, "--source-config", other, "--source-nodes", "a:1:2"}, `--source-config and --source-nodes cannot be combined`},
	} {
		r := clitest.Run(t, c.args...)
		require.Equal(t, cli.StatusUsage, r.Status, c.args)
		require.Equal(t, c.want, r.Message(t), c.args)
	}
	r := clitest.RunProgram(t, nil, "sevre")
	r.ExpectError(t, cli.StatusUsage, "did you mean serve?")
	require.Empty(t, r.Out)
}

// An empty flag value, as from an unset shell variable, is rejected rather than treated as the
// default.
func TestEmptyValues(t *testing.T) {
	for _, cmd := range rootcmd.New().Commands() {
		for _, flag := range []string{"config", "data", "report", "state", "source-config", "rate", "listen"} {
			f := cmd.Flags().Lookup(flag)
			if f == nil {
				continue
			}
			args := []string{cmd.Name(), "--" + flag, ""}
			for _, word := range strings.Fields(cmd.Use)[1:] {
				if !strings.HasPrefix(word, "[") {
					args = append(args, "r:1")
				}
			}
			clitest.Run(t, args...).ExpectError(t, cli.StatusUsage, "--"+flag+": ")
		}
	}
}

func TestVersionAndHelp(t *testing.T) {
	flag, cmd := clitest.RunProgram(t, nil, "--version"), clitest.RunProgram(t, nil, "version")
	require.Regexp(t, `^elliptics-registry \S`, flag.Out)
	require.Equal(t, cmd, flag)
	root, groups := clitest.RunProgram(t, nil), clitest.Run(t, "elliptics")
	require.Equal(t, clitest.Run(t, "--help"), root)
	require.Equal(t, clitest.Run(t, "help", "elliptics"), groups)
	require.Zero(t, root.Status)
	require.Contains(t, root.Out, "serve ")
	require.Contains(t, groups.Out, "iterate ")
	for _, name := range []string{"fsck", "scrub", "garbage-collect", "import-v1"} {
		require.Regexp(t, `Exit status: 0 [^,]+, 1 [^,]+, 2 [^3]+, 3 `, clitest.Run(t, name, "--help").Out)
	}
}

// A new command must be added to one of the groups in the help.
func TestHelpGroupsCommands(t *testing.T) {
	help := clitest.Run(t, "--help").Out
	require.Regexp(t, `\nRun:\n(  .*\n)*  serve `, help)
	require.Regexp(t, `\nMore commands:\n  .* help, .* version\n\nFlags:`, help)
	for _, cmd := range rootcmd.New().Commands() {
		if cmd.GroupID == "" && cmd.IsAvailableCommand() {
			require.Equal(t, "version", cmd.Name(), "the command has no group")
		}
	}
}
