package rootcmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

func init() {
	cobra.EnableCommandSorting = false // The help lists the most common commands first.
	cobra.AddTemplateFunc("worksByURL", worksByURL)
	cobra.AddTemplateFunc("isRare", isRare)
	cobra.AddTemplateFunc("rareNames", rareNames)
	cobra.AddTemplateFunc("everydayGroups", everydayGroups)
}

// rareCommands keep their group, which the command reference uses.
var rareCommands = []string{"convert-config", "dismiss", "elliptics", "health", "import-v1", "merge", "node", "schema"}

// isRare reports whether the main help only names a command, instead of describing it.
func isRare(cmd *cobra.Command) bool {
	return cmd.Parent() == cmd.Root() && slices.Contains(rareCommands, cmd.Name())
}

// rareNames lists the rare commands and those without a group, and marks those that take a URL.
func rareNames(root *cobra.Command) string {
	var names []string
	for _, cmd := range root.Commands() {
		switch {
		case cmd.Hidden, cmd.GroupID != "" && !isRare(cmd):
		case worksByURL(cmd):
			names = append(names, cmd.Name()+"*")
		default:
			names = append(names, cmd.Name())
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// everydayGroups returns the groups of subcommands that do not consist of rare commands.
func everydayGroups(parent *cobra.Command) []*cobra.Group {
	return slices.DeleteFunc(slices.Clone(parent.Groups()), func(group *cobra.Group) bool {
		return !slices.ContainsFunc(parent.Commands(), func(cmd *cobra.Command) bool { return cmd.GroupID == group.ID && !isRare(cmd) })
	})
}

// foldRareCommands makes the main help name the rare commands on one line.
func foldRareCommands(root *cobra.Command) {
	const afterGroups = "{{if not .AllChildCommandsHaveGroup}}"
	root.SetUsageTemplate(strings.NewReplacer(
		":= .Groups}}", ":= everydayGroups .}}",
		"(eq .GroupID $group.ID)", "(eq .GroupID $group.ID) (not (isRare .))",
		afterGroups, "{{if not .HasParent}}\n\nMore commands:\n  {{rareNames .}}{{else if not .AllChildCommandsHaveGroup}}",
	).Replace(root.UsageTemplate()))
}

// markURLCommands makes the help show which commands take the URL of a registry.
func markURLCommands(root *cobra.Command) {
	marked := strings.ReplaceAll(root.UsageTemplate(), "{{.Short}}", `{{if worksByURL .}}* {{else}}  {{end}}{{.Short}}`)
	const legend = `{{if and .HasAvailableSubCommands (worksByURL .)}}
* These commands work from any machine. Give the registry's URL as the first argument,
  or set ` + target.URLVariable + `{{if not .HasParent}}, which check-access ignores{{end}}.
  If a command's usage has [URL] in brackets, it also works on the server without a URL.
{{end}}`
	root.SetUsageTemplate(marked + legend)
}

// worksByURL reports whether a command, or one of its subcommands, takes the URL of a registry.
func worksByURL(cmd *cobra.Command) bool {
	return strings.Contains(cmd.Use, "URL") || slices.ContainsFunc(cmd.Commands(), worksByURL)
}
