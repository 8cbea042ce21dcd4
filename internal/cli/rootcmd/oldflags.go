package rootcmd

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// translateOldArguments rewrites obsolete flags in args to their current names. For "fsck" and
// "scrub", it replaces "--json FILE" with "--report FILE". For "elliptics iterate", it replaces
// "--data" with "--with-data".
func translateOldArguments(root *cobra.Command, args []string) []string {
	cmd, _, err := root.Find(args)
	if err != nil {
		return args
	}
	var now []string
	for i := 0; i < len(args); i++ {
		if args[i] == "--" {
			return append(now, args[i:]...)
		}
		name, value, joined := strings.Cut(args[i], "=")
		separate := !joined && i+1 < len(args) && (args[i+1] == "-" || !strings.HasPrefix(args[i+1], "-"))
		if separate {
			value = args[i+1]
		}
		_, notBool := strconv.ParseBool(value)
		switch {
		case name == "--json" && slices.Contains([]string{"fsck", "scrub"}, cmd.Name()) && (separate || value != "" && notBool != nil):
			now = append(now, "--report="+value)
		case name == "--data" && cmd.Name() == "iterate" && !joined && !separate:
			now = append(now, "--with-data")
		case name == "--data" && cmd.Name() == "iterate" && (value == "true" || value == "false"):
			now = append(now, "--with-data="+value)
		default:
			now = append(now, args[i])
			continue
		}
		if separate {
			i++
		}
	}
	return now
}

// acceptOldFlags lets "garbage-collect" accept obsolete flags, and print a hint for each.
func acceptOldFlags(collect *cobra.Command) {
	f := collect.Flags()
	f.BoolP("delete-untagged", "m", false, "")
	f.Duration("grace", 0, "")
	// These calls fail only for unknown flags.
	_ = f.MarkDeprecated("delete-untagged", `it has no effect: use a retention rule with untagged, or "rm REPOSITORY --untagged", see docs/guide/05-space-and-retention.md`)
	_ = f.MarkDeprecated("grace", "it has no effect: use storage.elliptics.keepdeleted")
}
