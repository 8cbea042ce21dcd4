package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// shellWindow is an interactive shell on a terminal. The command "sh script" starts a registry.
type shellWindow struct {
	t        *testing.T
	dir      string
	terminal *os.File
	screen   logtest.Buffer
}

func openShellWindow(t *testing.T) *shellWindow {
	program := clitest.Program(t, nil)
	w := &shellWindow{t: t, dir: program.Dir}
	script := fmt.Sprintf("echo $$ >pid\nexec %q serve --listen 0 \"$@\"\n", program.Path)
	filetest.Write(t, filepath.Join(w.dir, "script"), script)
	filetest.Write(t, filepath.Join(w.dir, "registry.yml"), "version: 0.1\nstorage: {elliptics: {embedded: registry-data}}")

	// The test itself may run under nohup, or in the background of a script.
	shell := exec.Command("env", "--default-signal=HUP,INT", "bash", "--norc", "-i")
	shell.Dir, shell.Env = w.dir, program.Env
	blocking, err := pty.Start(shell)
	require.NoError(t, err)
	defer blocking.Close()
	// Close interrupts a read only if the file is nonblocking.
	fd, err := unix.FcntlInt(blocking.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	require.NoError(t, err)
	require.NoError(t, unix.SetNonblock(fd, true))
	w.terminal = os.NewFile(uintptr(fd), "terminal")
	go func() { _, _ = io.Copy(&w.screen, w.terminal) }()
	t.Cleanup(func() {
		_ = w.terminal.Close()
		_ = shell.Process.Kill()
		_ = shell.Wait()
	})
	return w
}

// press types keys, and waits for a text on the screen.
func (w *shellWindow) press(keys, awaited string) {
	before := strings.Count(w.screen.String(), awaited)
	_, err := w.terminal.WriteString(keys)
	require.NoError(w.t, err)
	require.Eventually(w.t, func() bool { return strings.Count(w.screen.String(), awaited) > before }, clitest.StoreTimeout, 10*time.Millisecond)
}

// isRunning reports whether a process exists, and is not a zombie.
func isRunning(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

func TestClosedTerminalStopsOnlyAForegroundRegistry(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, c := range map[string]struct {
		line        string
		isSuspended bool // followed by Ctrl-Z and "bg"
		stops       bool
	}{
		"foreground":             {line: "sh script", stops: true},
		"background":             {line: "sh script &"},
		"moved to background":    {line: "sh script", isSuspended: true},
		"background of a script": {line: "sh -c 'sh script & wait'"},
		"SIGHUP ignored":         {line: "(trap '' HUP; sh script)"},
		"redirected":             {line: "sh script | cat"},
		"configuration file":     {line: "sh script --config registry.yml"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := openShellWindow(t)
			w.press(c.line+"\n", "Ctrl-C")
			pid, err := strconv.Atoi(strings.TrimSpace(filetest.Read(t, filepath.Join(w.dir, "pid"))))
			require.NoError(t, err)
			hasStopped := func() bool { return !isRunning(pid) }
			t.Cleanup(func() {
				_ = syscall.Kill(pid, syscall.SIGKILL)
				require.Eventually(t, hasStopped, clitest.StoreTimeout, 10*time.Millisecond)
			})
			if c.isSuspended {
				w.press("\x1a", "Stopped")
				w.press("bg\n", "&")
			}
			require.NoError(t, syscall.Kill(pid, syscall.SIGHUP))
			require.Never(t, hasStopped, time.Second, 50*time.Millisecond, "SIGHUP stops nothing")

			require.NoError(t, w.terminal.Close())
			if !c.stops {
				require.Never(t, hasStopped, 2*time.Second, 50*time.Millisecond)
				return
			}
			require.Eventually(t, hasStopped, clitest.StoreTimeout, 50*time.Millisecond)
			require.NoFileExists(t, filepath.Join(w.dir, "registry-data", "node.json"), "the stop was graceful")
		})
	}
}
