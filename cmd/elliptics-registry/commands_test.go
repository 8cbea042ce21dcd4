package main

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// text returns both outputs.
func (r result) text() string { return r.out + r.errOut }

// expect requires an exit status, and returns r.
func (r result) expect(t *testing.T, status int) result {
	t.Helper()
	require.Equal(t, status, r.status, r.text())
	return r
}

// expectError requires an exit status, and an error of one line that contains want.
func (r result) expectError(t *testing.T, status int, want string) {
	t.Helper()
	require.Equal(t, status, r.status, "expected the error %q: %s", want, r.text())
	require.Contains(t, r.message(t), want)
}

// failure requires that the command has failed, and returns its error without earlier warnings.
func (r result) failure(t *testing.T) string {
	t.Helper()
	require.NotZero(t, r.status, r.text())
	_, message, _ := strings.Cut(r.errOut, "elliptics-registry: ")
	return message
}

// mustFail is like runCommand, but requires a failure, and returns the error.
func mustFail(t *testing.T, args ...string) string {
	t.Helper()
	return runCommand(t, args...).failure(t)
}

// decodeStrictly decodes the JSON document that begins the output, and refuses unknown fields.
func decodeStrictly(t *testing.T, output string, into any) {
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

func startProgram(t *testing.T, env []string, args ...string) child {
	cmd := program(t, env, args...)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	return child{cmd, t, bufio.NewScanner(out)}
}

// nextLine returns the next line that contains text.
func (c child) nextLine(text string) string {
	for {
		require.True(c.t, c.lines.Scan(), "no line contains %q", text)
		if strings.Contains(c.lines.Text(), text) {
			return c.lines.Text()
		}
	}
}

// stop requires a clean shutdown, and returns the unread output.
func (c child) stop() (rest string) {
	require.NoError(c.t, c.Process.Signal(syscall.SIGTERM))
	for c.lines.Scan() {
		rest += c.lines.Text() + "\n"
	}
	require.NoError(c.t, c.Wait())
	return rest
}
