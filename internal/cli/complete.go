package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// OfferValues makes shell completion offer the values of a flag that cmd has defined. In a list, it
// completes the value after the last comma.
func OfferValues[T ~string](cmd *cobra.Command, flag string, values ...T) {
	offer(cmd, flag, values, cobra.ShellCompDirectiveNoFileComp)
}

// OfferValuesOrFiles is like OfferValues, but the shell completes file names if no value matches.
func OfferValuesOrFiles[T ~string](cmd *cobra.Command, flag string, values ...T) {
	offer(cmd, flag, values, cobra.ShellCompDirectiveDefault)
}

func offer[T ~string](cmd *cobra.Command, flag string, values []T, directive cobra.ShellCompDirective) {
	_, isList := cmd.Flag(flag).Value.(pflag.SliceValue)
	// This fails only if the flag already has a completion.
	_ = cmd.RegisterFlagCompletionFunc(flag, func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		earlier := ""
		if isList {
			earlier = typed[:strings.LastIndex(typed, ",")+1]
		}
		var matches []string
		for _, value := range values {
			if candidate := earlier + string(value); strings.HasPrefix(candidate, typed) {
				matches = append(matches, candidate)
			}
		}
		return matches, directive
	})
}
