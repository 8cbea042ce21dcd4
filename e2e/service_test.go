//go:build e2e

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// manager simulates a service manager, which receives sd_notify messages on a socket.
type manager struct {
	t    *testing.T
	name string
	conn *net.UnixConn
}

func newManager(t *testing.T) *manager {
	t.Helper()
	name := fmt.Sprintf("@elliptics-registry-e2e-%d-%d", os.Getpid(), time.Now().UnixNano()) // an abstract socket, reachable from inside a chroot
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return &manager{t, name, conn}
}

// notice waits for the next notification and returns it.
func (m *manager) notice() string {
	m.t.Helper()
	b := make([]byte, 4096)
	require.NoError(m.t, m.conn.SetReadDeadline(time.Now().Add(startTimeout)))
	n, err := m.conn.Read(b)
	require.NoError(m.t, err)
	return string(b[:n])
}

// start runs the program like a unit of Type=notify. If ln is not nil, the listener is passed to
// the program by socket activation.
func (m *manager) start(ln *net.TCPListener, args ...string) *exec.Cmd {
	m.t.Helper()
	return m.startIn(nil, ln, append([]string{program(m.t, "elliptics-registry")}, args...)...)
}

// startIn is like start, but runs the program through a wrapper command such as chroot.
func (m *manager) startIn(before []string, ln *net.TCPListener, args ...string) *exec.Cmd {
	m.t.Helper()
	words := append(slices.Clone(before), "/bin/sh", "-c", `LISTEN_PID=$$ exec "$0" "$@"`)
	words = append(words, args...)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = []string{"NOTIFY_SOCKET=" + m.name} // no HOME, no PATH
	if ln != nil {
		f, err := ln.File()
		require.NoError(m.t, err)
		defer f.Close()
		cmd.ExtraFiles = []*os.File{f}
		cmd.Env = append(cmd.Env, "LISTEN_FDS=1", "LISTEN_FDNAMES=elliptics-registry.socket")
	}
	log, err := os.Create(filepath.Join(m.t.TempDir(), "log"))
	require.NoError(m.t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	require.NoError(m.t, cmd.Start())
	m.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if m.t.Failed() {
			b, _ := os.ReadFile(log.Name())
			m.t.Logf("%v:\n%s", args, tail(string(b), 4000))
		}
	})
	return cmd
}

// TestService follows the life cycle of a service: a request sent before startup is answered,
// SIGHUP reloads, SIGTERM shuts down cleanly, and the service manager is notified of each step.
func TestService(t *testing.T) {
	t.Parallel()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer ln.Close()
	client := registrytest.New(t, "http://"+ln.Addr().String())
	answered := make(chan error, 1)
	go func() {
		_, err := client.Try(http.MethodGet, "/v2/", nil)
		answered <- err
	}()

	m := newManager(t)
	cmd := m.start(ln, "serve", "--data", t.TempDir(), "--listen", "192.0.2.1:1") // the activated socket overrides --listen
	require.Equal(t, "READY=1\nSTATUS=serving on "+ln.Addr().String(), m.notice())
	require.NoError(t, <-answered)

	require.NoError(t, cmd.Process.Signal(syscall.SIGHUP))
	require.True(t, strings.HasPrefix(m.notice(), "RELOADING=1\nMONOTONIC_USEC="))
	require.Contains(t, m.notice(), "READY=1")
	client.Expect(http.StatusOK, http.MethodGet, "/v2/", nil)

	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.Contains(t, m.notice(), "STOPPING=1")
	require.NoError(t, cmd.Wait())
}

// A standalone node also works as a service, and SIGHUP does not stop it.
func TestNodeAsAService(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	cmd := m.start(nil, "node", "--data", t.TempDir(), "--listen", "127.0.0.1:0")
	require.Contains(t, m.notice(), "READY=1\nSTATUS=node at 127.0.0.1:")
	require.NoError(t, cmd.Process.Signal(syscall.SIGHUP))
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.Contains(t, m.notice(), "STOPPING=1")
	require.NoError(t, cmd.Wait())
}

// The container's health check uses the address from the configuration.
func TestHealthCommand(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	config := filepath.Join(t.TempDir(), "config.yml")
	addr := strings.Replace(p.addr, "localhost", "127.0.0.1", 1)
	filetest.Write(t, config, "version: 0.1\nhttp: {addr: '"+addr+"'}\nstorage: {elliptics: {nodes: ['127.0.0.1:1:2']}}\n")
	must(t, nil, "elliptics-registry", "health", "--config", config)
	p.stop()
	out, err := command(t, nil, "elliptics-registry", "health", "--config", config)
	require.Error(t, err)
	require.Contains(t, out, "elliptics-registry: health: no response from "+addr)
}
