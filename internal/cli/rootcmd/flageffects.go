package rootcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// unusedFlags describes when a command does not use some of its flags.
type unusedFlags struct {
	Command string // the command's name; the entry also applies to its subcommands
	Flags   []string
	// The following fields say when the flags are ignored. At most one of them is set:
	//   - with: when the flag of that name is given.
	//   - without: when the flag of that name is not given.
	//   - withoutArgs: when the command has no arguments.
	//
	// If none is set, the flags are always ignored.
	With, Without string // each is the name of another flag
	withoutArgs   bool
}

var flagConditions = []unusedFlags{
	{Command: "check-config", Flags: []string{"timeout"}, Without: "connect"},
	{Command: "export", Flags: []string{"verify"}, With: "dry-run"},
	{Command: "fsck", Flags: []string{"grace"}, With: "offline"},
	{Command: "fsck", Flags: []string{"grace"}, With: "rewrite-future"},
	{Command: "import", Flags: []string{"jobs", "overwrite", "rate", "tokens", "verify"}, withoutArgs: true},
	{Command: "mirror check", Flags: []string{"containerd-config"}, With: "hosts-dir"},
	{Command: "node", Flags: []string{"allow-remote"}, Without: "listen"},
	{Command: "purge", Flags: []string{"built-on", "include-running"}, Without: "blocked"},
	{Command: "purge", Flags: []string{"keep-shared"}, With: "blocked"},
	{Command: "rm", Flags: []string{"digest-tagged"}, Without: "untagged"},
	{Command: "elliptics backends", Flags: []string{"checker", "id", "namespace"}},
	{Command: "elliptics iterate", Flags: []string{"checker", "id", "namespace"}},
	{Command: "elliptics routes", Flags: []string{"id", "namespace"}, withoutArgs: true},
	{Command: "elliptics routes", Flags: []string{"checker"}},
	{Command: "elliptics stat", Flags: []string{"checker", "id", "namespace"}},
	{Command: "elliptics", Flags: []string{"namespace"}, With: "id"},
}

// why returns a phrase such as "with --dry-run" that says why u.flags have no effect on this
// command line. It returns "" if the flags do have an effect.
func (u *unusedFlags) why(cmd *cobra.Command, args []string) string {
	switch {
	case !strings.HasPrefix(cmd.CommandPath()+" ", cmd.Root().Name()+" "+u.Command+" "):
	case u.With != "":
		if cli.IsGiven(cmd.Flags(), u.With) {
			return "with --" + u.With
		}
	case u.Without != "":
		if !cli.IsGiven(cmd.Flags(), u.Without) {
			return "without --" + u.Without
		}
	case u.withoutArgs:
		if len(args) == 0 {
			return "without an argument"
		}
	default:
		return "on this command"
	}
	return ""
}

// refusesEmptyList reports whether a command has its own error for a list flag with an empty value.
func refusesEmptyList(cmd *cobra.Command, flag string) bool {
	name := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	return name == "token create" || name == "merge" || flag == "mirror"
}

// refuseUnusedFlags returns an error if a flag on a parsed command line has no effect.
func refuseUnusedFlags(cmd *cobra.Command, args []string) (err error) {
	for _, u := range flagConditions {
		why := u.why(cmd, args)
		for _, name := range u.Flags {
			if why != "" && cli.IsGiven(cmd.Flags(), name) {
				return cli.Usagef("--%s has no effect %s", name, why)
			}
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if cli.IsEmptyList(f) && !refusesEmptyList(cmd, f.Name) {
			err = cli.Usagef("--%s is empty, and has no effect", f.Name)
		}
	})
	return err
}

// overriddenFlags returns a warning for each single-valued flag that was given more than once with
// different values. It needs the unparsed command line, because parsing keeps only the last value.
func overriddenFlags(cmd *cobra.Command, commandLine []string) (warnings []string) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	values := make(map[string]string)
	// Ignore the error, because the command has already parsed the same command line successfully.
	_ = flags.ParseAll(commandLine, func(f *pflag.Flag, value string) error {
		_, isList := f.Value.(pflag.SliceValue)
		if earlier, seen := values[f.Name]; seen && earlier != value && !isList {
			warnings = append(warnings, fmt.Sprintf("--%s takes one value, so only the last one has an effect", f.Name))
		}
		values[f.Name] = value
		return nil
	})
	return slices.Compact(warnings)
}

// checkFlagEffects makes every command refuse flags without effect, and warn of overridden ones.
func checkFlagEffects(root *cobra.Command, commandLine []string) {
	check := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return err
		}
		for _, warning := range overriddenFlags(cmd, commandLine) {
			cli.PrintWarning(cmd, warning)
		}
		return refuseUnusedFlags(cmd, args)
	}
}
