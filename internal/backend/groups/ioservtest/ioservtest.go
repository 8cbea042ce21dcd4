// Package ioservtest runs clusters of real Elliptics servers for tests, using the dnet_ioserv that
// ELLIPTICS_TEST_IOSERV names. It is used like ellipticstest, but cannot inject faults. The servers
// listen on all interfaces, without a password.
package ioservtest

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// Variable is the environment variable that holds the path of dnet_ioserv.
const Variable = "ELLIPTICS_TEST_IOSERV"

// Cluster is a set of servers that know each other. Its methods fail the test when something goes
// wrong.
type Cluster struct {
	t       testing.TB
	program string
	servers []*server
}

type server struct {
	dir     string
	group   uint32
	address string        // host:port
	cmd     *exec.Cmd     // nil while the server is stopped
	ended   chan struct{} // closed when the process has exited
}

// timeout limits the time for a server to start or stop.
const timeout = 30 * time.Second

// Start runs one server for each group number in its arguments, and stops all servers at the end of
// the test. If a group number is repeated, its servers own equal shares of the group's keys. The
// test is skipped if ELLIPTICS_TEST_IOSERV is not set.
func Start(t testing.TB, groups ...uint32) *Cluster {
	t.Helper()
	program := os.Getenv(Variable)
	if program == "" {
		t.Skip(Variable + " names no dnet_ioserv")
	}
	c := &Cluster{t: t, program: program}
	dir := t.TempDir()
	for i, group := range groups {
		s := &server{dir: filepath.Join(dir, fmt.Sprint("server-", i)), group: group, address: porttest.Address(t)}
		at, of := 0, 0
		for j, g := range groups {
			if g == group {
				of++
				if j < i {
					at++
				}
			}
		}
		id := make([]byte, 64)
		id[0], id[1] = byte(at*256/of), byte(at)
		if err := os.Mkdir(s.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(s.dir, "ids"), id, 0o600); err != nil {
			t.Fatal(err)
		}
		c.servers = append(c.servers, s)
	}
	t.Cleanup(func() {
		for i := range c.servers {
			c.Stop(i)
		}
	})
	for i := range c.servers {
		c.Restart(i)
	}
	return c
}

// Len returns the number of servers.
func (c *Cluster) Len() int { return len(c.servers) }

// Remote returns the address of server i, as `host:port:family`.
func (c *Cluster) Remote(i int) string { return c.servers[i].address + ":2" }

// Remotes returns the addresses of all servers, running or not.
func (c *Cluster) Remotes() []string {
	remotes := make([]string, c.Len())
	for i := range remotes {
		remotes[i] = c.Remote(i)
	}
	return remotes
}

// DataFile returns the path of the first data file of server i, which holds its first 64 MiB.
func (c *Cluster) DataFile(i int) string { return filepath.Join(c.servers[i].dir, "data-0.0") }

// Stop stops server i with SIGTERM. It does nothing if the server is stopped.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	s := c.servers[i]
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Signal(syscall.SIGTERM) // the process may have exited
	select {
	case <-s.ended:
	case <-time.After(timeout):
		_ = s.cmd.Process.Kill()
		<-s.ended
		c.t.Errorf("ioservtest: server %d does not stop", i)
	}
	s.cmd = nil
	if c.t.Failed() {
		c.t.Logf("the end of the log of server %d:\n%s", i, s.log())
	}
}

// Restart stops server i, if it runs, and starts it with the same data on the same port.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.Stop(i)
	s := c.servers[i]
	config, err := json.Marshal(c.config(i))
	if err != nil {
		c.t.Fatal(err)
	}
	file := filepath.Join(s.dir, "ioserv.json")
	if err := os.WriteFile(file, config, 0o600); err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command(c.program, "-c", file)
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	s.cmd, s.ended = cmd, make(chan struct{})
	go func() {
		defer close(s.ended)
		_ = cmd.Wait()
	}()
	for end := time.Now().Add(timeout); ; time.Sleep(10 * time.Millisecond) {
		conn, err := net.Dial("tcp", s.address)
		if err == nil {
			conn.Close()
			return
		}
		select {
		case <-s.ended:
		default:
			if time.Now().Before(end) {
				continue
			}
		}
		c.t.Fatalf("ioservtest: server %d does not start: %v\n%s", i, err, s.log())
	}
}

// log returns the tail of a server's log.
func (s *server) log() string {
	b, err := os.ReadFile(filepath.Join(s.dir, "log"))
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(lines[max(0, len(lines)-30):], "\n")
}

func (c *Cluster) config(i int) map[string]any {
	type object = map[string]any
	s := c.servers[i]
	others := []string{}
	for j := range c.servers {
		if j != i {
			others = append(others, c.Remote(j))
		}
	}
	return object{
		"logger": object{"level": "warning", "frontends": []object{{
			"formatter": object{"type": "string", "pattern": "%(timestamp)s %(severity)s: %(message)s"},
			"sink":      object{"type": "files", "path": filepath.Join(s.dir, "log"), "autoflush": true, "rotation": object{"move": 0}},
		}}},
		"options": object{
			"join": true, "flags": 4, "remote": others, "address": []string{c.Remote(i) + "-0"}, "auth_cookie": "of-the-test",
			"wait_timeout": 5, "check_timeout": 1, "io_thread_num": 4, "nonblocking_io_thread_num": 2, "net_thread_num": 2,
			"indexes_shard_count": 4,
		},
		"backends": []object{{
			"backend_id": 1, "type": "blob", "group": s.group, "history": s.dir, "data": filepath.Join(s.dir, "data"),
			"sync": "-1", "blob_size": "64M", "records_in_blob": "100000",
		}},
	}
}
