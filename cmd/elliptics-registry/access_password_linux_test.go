package main

import (
	"bufio"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"
	"golang.org/x/sys/unix"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestPasswordIsHiddenOnATerminal(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "htpasswd")
	cmd := clitest.Program(t, nil, "user", "add", "bob", "--password-stdin", "--file", file)
	terminal, err := pty.Start(cmd)
	require.NoError(t, err)
	defer terminal.Close()
	var shown strings.Builder
	screen := bufio.NewReader(io.TeeReader(terminal, &shown))
	for range 2 {
		_, err := screen.ReadString(':')
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			state, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
			return err == nil && state.Lflag&unix.ECHO == 0
		}, time.Minute, time.Millisecond)
		_, err = terminal.WriteString("s3cr3t\n")
		require.NoError(t, err)
	}
	_, _ = io.Copy(io.Discard, screen) // The read fails when the program ends.
	require.Zero(t, clitest.ExitStatus(t, cmd.Wait()))
	require.NotContains(t, shown.String(), "s3cr3t")
	users, _, err := credentials.ReadPasswords(file)
	require.NoError(t, err)
	require.NoError(t, bcrypt.CompareHashAndPassword(users["bob"], []byte("s3cr3t")))
}
