package clitest

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Text returns both outputs.
func (r Result) Text() string { return r.Out + r.ErrOut }

// Expect requires an exit status, and returns r.
func (r Result) Expect(t *testing.T, status int) Result {
	t.Helper()
	require.Equal(t, status, r.Status, r.Text())
	return r
}

// ExpectError requires an exit status, and an error of one line that contains want.
func (r Result) ExpectError(t *testing.T, status int, want string) {
	t.Helper()
	require.Equal(t, status, r.Status, "expected the error %q: %s", want, r.Text())
	require.Contains(t, r.Message(t), want)
}

// Failure requires that the command has failed, and returns its error without earlier warnings.
func (r Result) Failure(t *testing.T) string {
	t.Helper()
	require.NotZero(t, r.Status, r.Text())
	_, message, _ := strings.Cut(r.ErrOut, "elliptics-registry: ")
	return message
}

// MustFail is like Run, but requires a failure, and returns the error.
func MustFail(t *testing.T, args ...string) string {
	t.Helper()
	return Run(t, args...).Failure(t)
}

// DecodeStrictly decodes the JSON document that begins the output, and refuses unknown fields.
func DecodeStrictly(t *testing.T, output string, into any) {
	t.Helper()
	decoder := json.NewDecoder(strings.NewReader(output))
	decoder.DisallowUnknownFields()
	require.NoError(t, decoder.Decode(into))
}

// child is a running program whose standard output the test reads.
type child struct {
	*exec.Cmd
	t     *testing.T
	lines *bufio.Scanner
}

func StartProgram(t *testing.T, env []string, args ...string) child {
	cmd := Program(t, env, args...)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	return child{cmd, t, bufio.NewScanner(out)}
}

// NextLine returns the next line that contains text.
func (c child) NextLine(text string) string {
	for {
		require.True(c.t, c.lines.Scan(), "no line contains %q", text)
		if strings.Contains(c.lines.Text(), text) {
			return c.lines.Text()
		}
	}
}

// Stop requires a clean shutdown, and returns the unread output.
func (c child) Stop() (rest string) {
	require.NoError(c.t, c.Process.Signal(syscall.SIGTERM))
	for c.lines.Scan() {
		rest += c.lines.Text() + "\n"
	}
	require.NoError(c.t, c.Wait())
	return rest
}
