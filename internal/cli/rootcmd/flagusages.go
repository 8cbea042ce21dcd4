package rootcmd

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func init() { cobra.AddTemplateFunc("flagUsages", FlagUsages) }

// plainSwitch keeps pflag from appending "[=true|false]" to the name of a boolean flag.
type plainSwitch struct{ pflag.Value }

func (plainSwitch) Type() string     { return "boolfunc" }
func (plainSwitch) IsBoolFlag() bool { return true }

// FlagUsages is like flags.FlagUsages, but shows a switch by its name alone.
func FlagUsages(flags *pflag.FlagSet) string {
	shown := pflag.NewFlagSet("", pflag.ContinueOnError)
	shown.SortFlags = flags.SortFlags
	flags.VisitAll(func(f *pflag.Flag) {
		f = new(*f)
		if f.Value.Type() == "bool" {
			f.Value = plainSwitch{f.Value}
		}
		shown.AddFlag(f)
	})
	return shown.FlagUsages()
}

// showPlainSwitches makes the help of all commands use FlagUsages.
func showPlainSwitches(root *cobra.Command) {
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), "Flags.FlagUsages", "Flags | flagUsages"))
}
