package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// maxPasswordInput limits how many bytes ReadPassword reads.
const maxPasswordInput = 4096

// ReadPassword returns the command's standard input in UTF-8, without a byte-order mark or the
// final line break. On a terminal, it asks for the password twice, and hides the input.
func ReadPassword(cmd *cobra.Command) (string, error) {
	in, ok := cmd.InOrStdin().(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		text, err := interruptible(cmd.Context(), func() ([]byte, error) { return io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxPasswordInput)) })
		return strings.TrimRight(string(credentials.ToUTF8([]byte(text))), "\r\n"), err
	}
	fd := int(in.Fd())
	state, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	defer func() { _ = term.Restore(fd, state) }() // An interrupted read would leave the echo off.
	var answers [2]string
	for i, prompt := range []string{"New password: ", "Repeat it: "} {
		cmd.PrintErr(prompt)
		answers[i], err = interruptible(cmd.Context(), func() ([]byte, error) { return term.ReadPassword(fd) })
		cmd.PrintErrln()
		if err != nil {
			return "", err
		}
	}
	if answers[0] != answers[1] {
		return "", errors.New("the passwords differ")
	}
	return answers[0], nil
}

// interruptible returns the result of read, or abandons it when ctx ends.
func interruptible(ctx context.Context, read func() ([]byte, error)) (string, error) {
	var text []byte
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		return string(text), err
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}
