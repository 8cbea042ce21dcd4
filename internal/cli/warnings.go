package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// IsGiven reports whether a flag was given with a value other than false.
func IsGiven(flags *pflag.FlagSet, name string) bool {
	return flags.Changed(name) && flags.Lookup(name).Value.String() != "false"
}

// IsEmptyList reports whether a list flag was given without any value.
func IsEmptyList(f *pflag.Flag) bool {
	list, ok := f.Value.(pflag.SliceValue)
	return ok && f.Changed && len(list.GetSlice()) == 0
}

// WarnOfPatterns warns about repository patterns such as "prod**", in which "**" is not an entire
// path component. The user probably expects that pattern to match "prod/app", but such a "**" does
// not match slashes.
func WarnOfPatterns(cmd *cobra.Command, patterns []string) {
	for _, pattern := range patterns {
		if err := policy.CheckDoubleStar(pattern); err != nil {
			PrintWarning(cmd, fmt.Sprintf("%q: %s", pattern, err))
		}
	}
}

// PrintWarning prints a warning to standard error. The text may be untrusted.
func PrintWarning(cmd *cobra.Command, text string) {
	fmt.Fprintln(cmd.ErrOrStderr(), "warning:", Printable(text))
}

// WarnOfEnvironments prints a warning that lists the environments that still run a removed image
// or repository. If err is not nil, it warns instead that the environments could not be determined.
func WarnOfEnvironments(cmd *cobra.Command, name string, environments []string, err error) {
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: cannot check whether %s runs: %v\n", name, err)
	} else if len(environments) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s runs in %s; without it, its containers cannot start on another host\n", name, Printable(FirstFew(environments)))
	}
}

// FirstFew joins the first five items of a list with commas, and says how many more there are.
func FirstFew(items []string) string {
	const shown = 5
	if len(items) > shown {
		return fmt.Sprintf("%s, and %d more", FirstFew(items[:shown]), len(items)-shown)
	}
	return strings.Join(items, ", ")
}
