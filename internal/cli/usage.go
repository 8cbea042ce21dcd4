package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
)

// These are the exit statuses of a failed command. Only commands that use WithExitStatus
// distinguish all three. Other commands exit with StatusUsage for a UsageError, and with
// StatusProblems for any other failure.
const (
	StatusProblems   = 1 // problems were found
	StatusUsage      = 2 // the command line or the configuration is wrong
	StatusIncomplete = 3 // the command did not finish its work
)

// ExitHelp explains the exit statuses. It is appended to the help text of commands that use
// WithExitStatus.
const ExitHelp = `

Exit status: 0 success, 1 the command finished but reported problems, 2 wrong usage
or configuration, 3 the command did not finish, for example because it was
interrupted or the storage was unreachable.`

// UsageError is an error in the command line or the configuration.
type UsageError struct{ Err error }

func (e UsageError) Error() string { return e.Err.Error() }
func (e UsageError) Unwrap() error { return e.Err }

// Usagef returns a UsageError with a message formatted as by fmt.Errorf.
func Usagef(format string, args ...any) error { return UsageError{Err: fmt.Errorf(format, args...)} }

// ProblemsError means that a command found problems, and that they remain unresolved.
type ProblemsError struct{ Err error }

func (e ProblemsError) Error() string { return e.Err.Error() }
func (e ProblemsError) Unwrap() error { return e.Err }

// IncompleteError means that a command did not finish its work, for example because it was
// interrupted or the storage was unreachable.
type IncompleteError struct{ Err error }

func (e IncompleteError) Error() string { return e.Err.Error() }
func (e IncompleteError) Unwrap() error { return e.Err }

// ExitStatus returns the exit status for a command that has returned err.
func ExitStatus(err error) int {
	switch {
	case err == nil:
		return 0
	case errors.As(err, new(UsageError)):
		return StatusUsage
	case errors.As(err, new(IncompleteError)):
		return StatusIncomplete
	}
	return StatusProblems
}

// WithStatus returns an error for which a command that uses WithExitStatus exits with status.
func WithStatus(status int, err error) error {
	switch status {
	case StatusProblems:
		return ProblemsError{Err: err}
	case StatusUsage:
		return UsageError{Err: err}
	}
	return IncompleteError{Err: err}
}

// WithExitStatus wraps the RunE of a command whose exit status distinguishes "found problems" from
// "did not finish". It turns every error other than a UsageError or a ProblemsError into an
// IncompleteError. It also prefixes every error except a UsageError with the command's name.
func WithExitStatus(run func(cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		name := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
		switch {
		case err == nil || errors.As(err, new(UsageError)):
			return err
		case errors.As(err, new(ProblemsError)):
			return ProblemsError{Err: fmt.Errorf("%s: %w", name, err)}
		}
		return IncompleteError{Err: fmt.Errorf("%s: %w", name, err)}
	}
}

// CheckUsage makes the root command and all its subcommands report usage errors in one line, with a
// suggestion and a pointer to the help.
func CheckUsage(root *cobra.Command) {
	root.SetFlagErrorFunc(flagError)
	var each func(*cobra.Command)
	each = func(cmd *cobra.Command) {
		if cmd.HasSubCommands() && !cmd.Runnable() {
			cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
			cmd.DisableFlagsInUseLine = true
		}
		want := cmd.Args
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := strayArgument(cmd, args); err != nil {
				return err
			}
			switch {
			case cmd.HasSubCommands() && len(args) > 0:
				return unknownCommand(cmd, args[0])
			case want != nil && want(cmd, args) != nil:
				if own, ok := errors.AsType[UsageError](want(cmd, args)); ok {
					return own
				}
				if len(args) > 0 && IsURL(args[0]) && cmd.Flag("config") != nil && cmd.Flag("ca") == nil {
					return RefuseURL(args[0])
				}
				return WrongArguments(cmd)
			}
			return nil
		}
		for _, sub := range cmd.Commands() {
			each(sub)
		}
	}
	root.InitDefaultCompletionCmd()
	each(root)
	root.InitDefaultHelpCmd()
	for _, sub := range root.Commands() {
		if sub.Name() == "help" {
			sub.Run, sub.RunE = nil, helpOn
		}
	}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return noEmptyValues(cmd.Flags()) }
}

// WrongArguments returns the error for a wrong number of arguments.
func WrongArguments(cmd *cobra.Command) error {
	return Usagef("wrong number of arguments: expected %q %s", strings.TrimSuffix(cmd.UseLine(), " [flags]"), SeeHelp(cmd))
}

// IsURL reports whether an argument is meant to be the URL of a registry.
func IsURL(arg string) bool {
	return strings.HasPrefix(arg, "https://") || strings.HasPrefix(arg, "http://")
}

// RefuseURL returns a usage error if an argument of a local command is the URL of a registry.
func RefuseURL(arg string) error {
	if !IsURL(arg) {
		return nil
	}
	return Usagef("this command is local, and takes no URL; run it on the registry's machine, with --config FILE")
}

// strayArgument rejects three kinds of arguments that were meant to be flags:
//
//   - A URL for a command that opens the storage, and takes no arguments.
//   - A flag that begins with a typographic dash instead of "--".
//   - A configuration file without --config. Users of Distribution are used to passing the file as
//     a plain argument.
func strayArgument(cmd *cobra.Command, args []string) error {
	for _, arg := range args {
		if dash, size := utf8.DecodeRuneInString(arg); cmd.ArgsLenAtDash() < 0 && size > 1 && unicode.Is(unicode.Pd, dash) {
			return Usagef("%q begins with a typographic dash; write --%s", arg, strings.TrimLeftFunc(arg, func(r rune) bool { return unicode.Is(unicode.Pd, r) }))
		}
		if err := RefuseURL(arg); err != nil && cmd.Flags().Lookup("data") != nil && !strings.Contains(cmd.Use, " ") {
			return err
		}
		isConfig := strings.HasSuffix(arg, ".yml") || strings.HasSuffix(arg, ".yaml")
		if isConfig && cmd.Flags().Lookup("config") != nil && !cmd.Flags().Changed("config") && !strings.Contains(cmd.Use, " ") {
			return Usagef("unexpected %q; did you mean --config %[1]s? %s", arg, SeeHelp(cmd))
		}
	}
	return nil
}

// SeeHelp returns the hint that ends a usage error, such as "(see COMMAND --help)".
func SeeHelp(cmd *cobra.Command) string { return fmt.Sprintf("(see %s --help)", cmd.CommandPath()) }

// helpOn prints the help of the command that the arguments name.
func helpOn(cmd *cobra.Command, args []string) error {
	about, rest, err := cmd.Root().Find(args)
	switch {
	case err != nil:
		return UsageError{Err: err}
	case len(rest) > 0:
		return unknownCommand(about, rest[0])
	}
	about.InitDefaultHelpFlag()
	return about.Help()
}

// otherCommands maps commands that users know from other programs to this program's way of doing
// the same.
var otherCommands = map[string]string{
	"backup":    `use "bucket sync" for the continuous backup, or "export" for a copy`,
	"login":     `use "docker login", whose stored login these commands find`,
	"push":      `use a client such as "docker push"`,
	"password":  `use "user passwd", or the Password page for an account`,
	"prune":     `use "garbage-collect"`,
	"reload":    problem.IfReloadable(`send SIGHUP to the registry, as "systemctl reload elliptics-registry" does`, "restart the registry"),
	"retention": `set policy.retention in the configuration, and preview it with "garbage-collect --dry-run"`,
	"robot":     `use "token create --for robot:NAME"`,
}

func unknownCommand(cmd *cobra.Command, name string) error {
	if advice := otherCommands[name]; advice != "" && !cmd.HasParent() {
		return Usagef("unknown command %q; %s %s", name, advice, SeeHelp(cmd))
	}
	var known []string
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			known = append(known, sub.Name())
		}
	}
	return Usagef("unknown command %q%s %s", name, suggest.DidYouMean(name, known), SeeHelp(cmd))
}

// flagError explains an error of the flag parser.
func flagError(cmd *cobra.Command, err error) error {
	var (
		unknown *pflag.NotExistError
		value   *pflag.InvalidValueError
		missing *pflag.ValueRequiredError
	)
	switch {
	case errors.As(err, &unknown):
		// After a mistyped subcommand, the parser does not recognize that subcommand's flags
		// either. Report the unknown subcommand, which is the real mistake.
		if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
			return unknownCommand(cmd, args[0])
		}
		given, name := "--"+unknown.GetSpecifiedName(), unknown.GetSpecifiedName()
		if short := unknown.GetSpecifiedShortnames(); short != "" {
			given, name = "-"+short, short
		}
		return Usagef("unknown flag %s%s %s", given, flagMeant(cmd, name), SeeHelp(cmd))
	case errors.As(err, &value):
		return Usagef("--%s: bad value %q; %s", value.GetFlag().Name, value.GetValue(), wantedValue(value))
	case errors.As(err, &missing):
		return Usagef("--%s: a value is missing %s", missing.GetFlag().Name, SeeHelp(cmd))
	}
	return Usagef("%w %s", err, SeeHelp(cmd))
}

// otherNames maps flag names that users know from other programs to the corresponding flags of this
// program, so that the error about an unknown flag can suggest the right one.
var otherNames = map[string]string{
	"port": "listen", "addr": "listen", "address": "listen", "bind": "listen", "host": "listen",
	"dir": "data", "directory": "data", "storage": "data", "root": "data",
}

// flagMeant returns a hint to append to the error about an unknown flag, such as "; did you mean
// --listen?". It returns "" if it has no suggestion.
func flagMeant(cmd *cobra.Command, name string) string {
	if meant := otherNames[name]; meant != "" && cmd.Flag(meant) != nil {
		return "; did you mean --" + meant + "?"
	}
	if (strings.HasSuffix(cmd.Use, " FILE") || strings.HasSuffix(cmd.Use, " [FILE]")) && name == "config" { // the command takes the file as an argument
		return "; give the file without it, as in " + cmd.Use
	}
	if (name == "config" || name == "data") && strings.Contains(cmd.Use, " URL") {
		return "; this command needs the registry's URL instead"
	}
	var known []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			known = append(known, f.Name)
		}
	})
	if best, ok := suggest.Nearest(name, known); ok {
		return "; did you mean --" + best + "?"
	}
	return ""
}

// wantedValue describes the valid values of a flag.
func wantedValue(e *pflag.InvalidValueError) string {
	switch e.GetFlag().Value.Type() {
	case "bool":
		return "expected true or false"
	case "uint", "uint64", "uintSlice":
		return "expected a number"
	case "int":
		return "expected a number"
	}
	return e.Unwrap().Error()
}

// mayBeEmpty lists the flags that accept an empty value.
var mayBeEmpty = []string{"namespace"}

// noEmptyValues returns an error for a flag with an empty value, which is usually an unset variable
// in a script.
func noEmptyValues(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		if f.Value.Type() == "string" && f.Value.String() == "" && !slices.Contains(mayBeEmpty, f.Name) && err == nil {
			err = Usagef("--%s: the value is empty; set it, or omit the flag", f.Name)
		}
	})
	return err
}
