package cli

import (
	"crypto/rand"
	"fmt"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
)

// PasswordSource provides a new password, which it generates or reads from standard input. A
// password is never taken from a command-line argument, because other users of the machine can see
// arguments.
type PasswordSource struct{ FromStdin bool }

// AddFlag defines --password-stdin.
func (s *PasswordSource) AddFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.FromStdin, "password-stdin", false, "read the password from standard input instead of generating one")
}

// Get returns the new password. An empty or too long password is a usage error.
func (s *PasswordSource) Get(cmd *cobra.Command) (string, error) {
	if !s.FromStdin {
		return strings.ToLower(rand.Text()), nil
	}
	password, err := ReadPassword(cmd)
	switch {
	case err != nil:
		return "", fmt.Errorf("--password-stdin: %w", err)
	case password == "":
		return "", Usagef("--password-stdin: the password is empty; in a container, use \"docker run -i\" or \"docker exec -i\"")
	case len(password) > htpasswd.MaxPassword || strings.ContainsFunc(password, unicode.IsControl):
		return "", Usagef("--password-stdin: expected one line of at most %d bytes", htpasswd.MaxPassword)
	}
	if password != strings.TrimSpace(password) {
		cmd.PrintErrln("warning: the password begins or ends with a space, which docker login removes; set it again without that space")
	}
	return password, nil
}

// Show tells the user that a password was set. It prints a generated password to standard output
// and all other text to standard error, so that a script can capture the password.
func (s *PasswordSource) Show(cmd *cobra.Command, user, password string) error {
	if s.FromStdin {
		cmd.PrintErrf("set the password of %q\n", user)
		return nil
	}
	cmd.PrintErrf("the password of %q is shown only once:\n", user)
	_, err := fmt.Fprintln(cmd.OutOrStdout(), password)
	return err
}
