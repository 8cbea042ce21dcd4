package rootcmd

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"
)

// manCommand returns the command that writes the man pages for the release packages. The pages take
// their date from SOURCE_DATE_EPOCH.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIR",
		Short:  "Write man pages to a directory",
		Args:   cobra.ExactArgs(1),
		Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return fmt.Errorf("man pages: %w", err)
			}
			header := &doc.GenManHeader{Section: "1", Source: "elliptics-registry", Manual: "elliptics-registry"}
			root := cmd.Root()
			root.DisableAutoGenTag = true
			describeInMarkdown(root)
			if err := doc.GenManTree(root, header, args[0]); err != nil {
				return fmt.Errorf("man pages: %w", err)
			}
			return nil
		},
	}
}

// describeInMarkdown rewrites the descriptions of cmd and its subcommands for package doc, which
// reads them as Markdown. It also takes over the list of flags, because that package would print
// each flag's default in place of the name of its value.
func describeInMarkdown(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		describeInMarkdown(sub) // Subcommands come first, because they inherit flags.
	}
	cmd.InitDefaultHelpFlag()
	cmd.Use = strings.TrimPrefix(cmd.UseLine(), strings.TrimSuffix(cmd.CommandPath(), cmd.Name()))
	cmd.Long = helpToMarkdown(cmp.Or(cmd.Long, cmd.Short)) + "\n\n# OPTIONS\n"
	for _, flags := range []*pflag.FlagSet{cmd.LocalFlags(), cmd.InheritedFlags()} {
		flags.VisitAll(func(f *pflag.Flag) { cmd.Long += flagToMarkdown(f) })
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = true })
}

// flagToMarkdown returns an entry of a definition list with the text of --help.
func flagToMarkdown(f *pflag.Flag) string {
	if f.Hidden {
		return ""
	}
	set := pflag.NewFlagSet("", pflag.ContinueOnError)
	set.AddFlag(f)
	spelling, usage, _ := strings.Cut(strings.TrimSpace(FlagUsages(set)), "  ")
	return fmt.Sprintf("**%s**\n: %s\n\n", escapeMarkdown(spelling), escapeMarkdown(strings.Join(strings.Fields(usage), " ")))
}

// helpToMarkdown keeps the layout of indented lines, such as tables, and escapes the other lines.
func helpToMarkdown(help string) string {
	var b strings.Builder
	inBlock := false
	for line := range strings.Lines(help + "\n\n") { // The empty line ends the last block.
		if isIndented := strings.HasPrefix(line, "  "); isIndented != inBlock {
			b.WriteString("```\n")
			inBlock = isIndented
		}
		if !inBlock {
			line = escapeMarkdown(line)
		}
		b.WriteString(line)
	}
	return b.String()
}

var markdownSyntax = regexp.MustCompile("[*_<\\[`\\\\]")

func escapeMarkdown(text string) string { return markdownSyntax.ReplaceAllString(text, `\$0`) }
