package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// The code in this file warns about flags that have no effect on a command. They cause only a
// warning, not an error, because existing scripts may pass them. No script depends on a new flag,
// so do not list new flags here. Make the command reject them wherever they have no effect.

// unusedFlags describes when a command does not use some of its flags.
type unusedFlags struct {
	command string // the command's name; the entry also applies to its subcommands
	flags   []string
	// The following fields say when the flags are ignored. At most one of them is set:
	//   - with: when the flag of that name is given.
	//   - without: when the flag of that name is not given.
	//   - withoutArgs: when the command has no arguments.
	//
	// If none is set, the flags are always ignored.
	with, without string // each is the name of another flag
	withoutArgs   bool
}

var flagConditions = []unusedFlags{
	{command: "check-config", flags: []string{"timeout"}, without: "connect"},
	{command: "export", flags: []string{"verify"}, with: "dry-run"},
	{command: "fsck", flags: []string{"grace"}, with: "offline"},
	{command: "fsck", flags: []string{"grace"}, with: "rewrite-future"},
	{command: "import", flags: []string{"jobs", "overwrite", "rate", "tokens", "verify"}, withoutArgs: true},
	{command: "mirror check", flags: []string{"containerd-config"}, with: "hosts-dir"},
	{command: "node", flags: []string{"allow-remote"}, without: "listen"},
	{command: "elliptics backends", flags: []string{"checker", "id", "namespace"}},
	{command: "elliptics iterate", flags: []string{"checker", "id", "namespace"}},
	{command: "elliptics routes", flags: []string{"id", "namespace"}, withoutArgs: true},
	{command: "elliptics routes", flags: []string{"checker"}},
	{command: "elliptics stat", flags: []string{"checker", "id", "namespace"}},
	{command: "elliptics", flags: []string{"namespace"}, with: "id"},
}

// isGiven reports whether a flag was given with a value other than false.
func isGiven(flags *pflag.FlagSet, name string) bool {
	return flags.Changed(name) && flags.Lookup(name).Value.String() != "false"
}

// why returns a phrase such as "with --dry-run" that says why u.flags have no effect on this
// command line. It returns "" if the flags do have an effect.
func (u *unusedFlags) why(cmd *cobra.Command, args []string) string {
	switch {
	case !strings.HasPrefix(cmd.CommandPath()+" ", cmd.Root().Name()+" "+u.command+" "):
	case u.with != "":
		if isGiven(cmd.Flags(), u.with) {
			return "with --" + u.with
		}
	case u.without != "":
		if !isGiven(cmd.Flags(), u.without) {
			return "without --" + u.without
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

func isEmptyList(f *pflag.Flag) bool {
	list, ok := f.Value.(pflag.SliceValue)
	return ok && f.Changed && len(list.GetSlice()) == 0
}

// refusesEmptyLists reports whether a command returns an error for a list flag with an empty value.
// Such a command needs no warning about the empty value.
func refusesEmptyLists(cmd *cobra.Command) bool {
	name := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
	return name == "token create" || name == "merge"
}

// ignoredFlags returns warnings about the flags on a parsed command line that have no effect.
func ignoredFlags(cmd *cobra.Command, args []string) (warnings []string) {
	for _, u := range flagConditions {
		why := u.why(cmd, args)
		for _, name := range u.flags {
			if why != "" && isGiven(cmd.Flags(), name) {
				warnings = append(warnings, fmt.Sprintf("--%s has no effect %s", name, why))
			}
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if isEmptyList(f) && !refusesEmptyLists(cmd) {
			warnings = append(warnings, fmt.Sprintf("--%s is empty, and has no effect", f.Name))
		}
	})
	return warnings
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

// warnOfIgnoredFlags makes every command warn of its flags that have no effect.
func warnOfIgnoredFlags(root *cobra.Command, commandLine []string) {
	check := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return err
		}
		for _, warning := range slices.Concat(overriddenFlags(cmd, commandLine), ignoredFlags(cmd, args)) {
			printWarning(cmd, warning)
		}
		return nil
	}
}

// warnWithoutEmbeddedNode takes the names of flags that apply only to a local data directory. If
// the registry uses external Elliptics nodes instead, it warns about each of these flags that was
// given.
func warnWithoutEmbeddedNode(cmd *cobra.Command, storage *config.Parameters, flags ...string) {
	for _, name := range flags {
		if storage.Embedded == "" && isGiven(cmd.Flags(), name) {
			printWarning(cmd, fmt.Sprintf("--%s has no effect with storage.elliptics.nodes", name))
		}
	}
}

// warnOfPatterns warns about repository patterns such as "prod**", in which "**" is not an entire
// path component. The user probably expects that pattern to match "prod/app", but such a "**" does
// not match slashes.
func warnOfPatterns(cmd *cobra.Command, patterns []string) {
	for _, pattern := range patterns {
		if err := policy.CheckDoubleStar(pattern); err != nil {
			printWarning(cmd, fmt.Sprintf("%q: %s", pattern, err))
		}
	}
}

func printWarning(cmd *cobra.Command, text string) {
	fmt.Fprintln(cmd.ErrOrStderr(), "warning:", cli.Printable(text))
}
