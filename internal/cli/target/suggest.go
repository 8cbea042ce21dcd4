package target

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/base/shell"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Suggest returns a line that runs another command on the same registry, with the same login.
func (t *Registry) Suggest(command string, args ...string) string {
	words := strings.Fields(command)
	inherited := []string{"config", "data"}
	if t.URL != "" {
		words = append(words, t.URL)
		inherited = []string{"token-file", "ca"}
	}
	flags := GivenFlags(t.Cmd, func(name string) bool { return slices.Contains(inherited, name) })
	return CommandLine(slices.Concat(words, args, flags))
}

// SuggestLocal is like Registry.suggest, for a command that takes no URL.
func SuggestLocal(cmd *cobra.Command, command string, args ...string) string {
	return (&Registry{Cmd: cmd}).Suggest(command, args...)
}

// advisedCommand matches a command in a message of the registry, which cannot know how the user
// reaches it.
var advisedCommand = regexp.MustCompile(`([Rr]un "|to allow it: )` +
	`(block rm|dismiss|fsck|garbage-collect|mirror release|mirror unblock|repair|running \w+ URL|scrub|token revoke|undelete|user rm)((?: [\w.:/@-]+| '[\w.:/@-]+')*)([")])`)

// CompleteAdvice rewrites the commands in a message as suggest prints them, except for those that
// must reach the registry in another way.
func (t *Registry) CompleteAdvice(message string) string {
	return advisedCommand.ReplaceAllStringFunc(message, func(advice string) string {
		m := advisedCommand.FindStringSubmatch(advice)
		command, needsURL := strings.CutSuffix(m[2], " URL")
		needsStorage := slices.Contains([]string{"fsck", "garbage-collect", "repair", "scrub"}, command)
		isOutOfReach := (needsURL && t.URL == "") || (needsStorage && t.URL != "")
		if isOutOfReach {
			return advice
		}
		args := strings.Fields(strings.ReplaceAll(m[3], "'", ""))
		return m[1] + t.Suggest(command, args...) + m[4]
	})
}

func (t *Registry) completeError(err error) error {
	if err == nil || !advisedCommand.MatchString(err.Error()) {
		return err
	}
	return cli.WithStatus(cli.ExitStatus(err), errors.New(t.CompleteAdvice(err.Error())))
}

// suggestDeleted adds "ls --deleted" to the errors of a user who may be seeking a deleted image.
// It does so whether or not anything was deleted, so that it reveals nothing. It matches the text,
// because a registry's response has no code that tells these errors from others.
func (t *Registry) suggestDeleted(err error) error {
	mentions := func(cause error) bool { return strings.Contains(err.Error(), cause.Error()) }
	causes := []error{images.ErrNameUnknown, images.ErrTagUnknown, images.ErrNotDeleted}
	if err == nil || t.FreeArguments || !slices.ContainsFunc(causes, mentions) {
		return err
	}
	return fmt.Errorf("%w; to list deleted images: %s", err, t.Suggest("ls --deleted"))
}

// GivenFlags returns the arguments that repeat the selected flags of a command.
func GivenFlags(cmd *cobra.Command, selected func(name string) bool) (words []string) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		list, isList := f.Value.(pflag.SliceValue)
		switch value := f.Value.String(); {
		case !selected(f.Name):
		case isList:
			for _, item := range list.GetSlice() {
				words = append(words, "--"+f.Name, item)
			}
		case f.NoOptDefVal == "":
			words = append(words, "--"+f.Name, value)
		case value == f.NoOptDefVal:
			words = append(words, "--"+f.Name)
		}
	})
	return words
}

// CommandLine returns the line for a POSIX shell that runs this program with args.
func CommandLine(args []string) string {
	program := "elliptics-registry"
	if _, err := exec.LookPath(program); err != nil && filepath.Base(os.Args[0]) == program {
		program = os.Args[0]
	}
	words := slices.Concat([]string{program}, args)
	for i, word := range words {
		words[i] = shell.Word(word)
	}
	return strings.Join(words, " ")
}
