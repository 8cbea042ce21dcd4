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
}

// markURLCommands makes the help show which commands take the URL of a registry.
func markURLCommands(root *cobra.Command) {
	marked := strings.ReplaceAll(root.UsageTemplate(), "{{.Short}}", `{{if worksByURL .}}* {{else}}  {{end}}{{.Short}}`)
	const legend = `{{if and .HasAvailableSubCommands (worksByURL .)}}
* These commands also work from another machine. Give the registry's URL as the first
  argument, or set ` + target.URLVariable + `.
{{end}}`
	root.SetUsageTemplate(marked + legend)
}

// worksByURL reports whether a command, or one of its subcommands, takes the URL of a registry.
func worksByURL(cmd *cobra.Command) bool {
	return strings.Contains(cmd.Use, "URL") || slices.ContainsFunc(cmd.Commands(), worksByURL)
}
