package rootcmd

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

var (
	// otherYes lists the commands that act without --yes. docs/reference/commands.md explains each.
	otherYes = []string{"block add", "mirror block", "copy", "garbage-collect", "import", "import-v1", "rm", "repository rm"}

	previewFlag      = regexp.MustCompile(`^(dry.+|preview|simulate|no-?op|what-?if)$`)
	confirmationFlag = regexp.MustCompile(`^(force|confirm|assume-yes|no-prompt)$`)
	destructiveVerb  = regexp.MustCompile(`^(rm|remove|delete|purge|drop|prune|revoke|withdraw|block)(-|$)`)
	destructiveFlag  = regexp.MustCompile(`^(accept-loss|free|gone|keep|now|prune|reset|take-over|(remove|delete)-.+)$`)
	mentionsUndo     = regexp.MustCompile(`\bundo(ne|es)?\b|"undelete`)
	rawDefault       = regexp.MustCompile(`\(default \[\]\)|\(default 0s?\)|[hm]0s\b`)
)

// brokenConventions describes how a command and its subcommands differ from the conventions in
// docs/reference/commands.md.
func brokenConventions(cmd *cobra.Command) (broken []string) {
	name := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	check := func(holds bool, format string, args ...any) {
		if !holds {
			broken = append(broken, name+": "+fmt.Sprintf(format, args...))
		}
	}
	explainsUndo := mentionsUndo.MatchString(cmd.Long)
	check(explainsUndo || !destructiveVerb.MatchString(cmd.Name()), "say in the help what it removes, and whether that can be undone")
	check(cmd.Name() != "show", `name it "list"`)
	check(!rawDefault.MatchString(cmd.LocalFlags().FlagUsages()), "the help shows a default as Go prints it")
	check(cli.NeedsConsent(cmd) == strings.Contains(cmd.Long, cli.ConsentHelp), "cli.Consent and cli.ConsentHelp belong together")
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		switch {
		case f.Name == "dry-run", f.Shorthand == "d", previewFlag.MatchString(f.Name):
			check(f.Name == "dry-run" && f.Shorthand == "d" && f.Value.Type() == "bool", "define --%s with cli.DryRunVar", f.Name)
		case f.Name == "yes" && slices.Contains(otherYes, name):
			check(cmd.Flag("dry-run") != nil, "--yes needs --dry-run")
		case f.Name == "yes", confirmationFlag.MatchString(f.Name):
			check(f.Name == "yes" && cli.NeedsConsent(cmd), "define --%s with cli.Consent", f.Name)
		case destructiveFlag.MatchString(f.Name):
			check(explainsUndo || mentionsUndo.MatchString(f.Usage), "say in the help whether --%s can be undone", f.Name)
		case f.Value.Type() == "duration":
			check(f.Value.Set("1w2d") == nil && f.Value.String() == "216h0m0s", "--%s refuses days", f.Name)
		}
	})
	for _, sub := range cmd.Commands() {
		broken = append(broken, brokenConventions(sub)...)
	}
	return broken
}

func TestCommandsFollowTheConventions(t *testing.T) {
	t.Parallel()
	assert.Empty(t, brokenConventions(New()))
}

func TestBrokenConventionsAreFound(t *testing.T) {
	t.Parallel()
	for want, spoil := range map[string]func(*cobra.Command){
		"--dry-run with cli.DryRunVar": func(c *cobra.Command) { c.Flags().Bool("dry-run", false, "") },
		"--preview with cli.DryRunVar": func(c *cobra.Command) { c.Flags().Bool("preview", false, "") },
		"--yes with cli.Consent":       func(c *cobra.Command) { c.Flags().Bool("yes", false, "") },
		"--force with cli.Consent":     func(c *cobra.Command) { c.Flags().Bool("force", false, "") },
		"belong together":              func(c *cobra.Command) { new(cli.Consent).Attach(c, "", "") },
		"--wait refuses days":          func(c *cobra.Command) { c.Flags().Duration("wait", 0, "") },
		"--prune can be undone":        func(c *cobra.Command) { c.Flags().Bool("prune", false, "") },
		"as Go prints it":              func(c *cobra.Command) { c.Flags().UintSlice("group", nil, "") },
		"what it removes":              func(c *cobra.Command) { c.Use = "rm NAME" },
		`name it "list"`:               func(c *cobra.Command) { c.Use = "show" },
	} {
		root, cmd := &cobra.Command{Use: "root"}, &cobra.Command{Use: "new"}
		root.AddCommand(cmd)
		spoil(cmd)
		assert.Contains(t, strings.Join(brokenConventions(root), "\n"), want)
	}
}
