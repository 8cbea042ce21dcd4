package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// These annotations hold the names of flags, separated by spaces.
const (
	readsWith    = "only reads with"
	readsWithout = "only reads without"
)

// ReadOnly returns the annotations of a command that changes nothing in the registry's storage,
// unless one of the given boolean flags is set.
func ReadOnly(unless ...string) map[string]string {
	return map[string]string{readsWithout: strings.Join(unless, " ")}
}

// ReadOnlyWith returns the annotations of a command that changes nothing in the registry's storage
// if the given boolean flag is set.
func ReadOnlyWith(flag string) map[string]string { return map[string]string{readsWith: flag} }

// OnlyReads reports whether a command has declared that, with its current flags, it changes nothing
// in the storage. Such a command can read the data directory of a stopped cluster member, and may
// guess its registry from a pasted image name.
func OnlyReads(cmd *cobra.Command) bool {
	isSet := func(flag string) bool { return cmd.Flag(flag).Value.String() == "true" }
	if flag, ok := cmd.Annotations[readsWith]; ok {
		return isSet(flag)
	}
	unless, ok := cmd.Annotations[readsWithout]
	return ok && !slices.ContainsFunc(strings.Fields(unless), isSet)
}
