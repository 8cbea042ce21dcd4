package node

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func TestConfigErrors(t *testing.T) {
	backend := Backend{ID: 1, Group: 1, Dir: t.TempDir()}
	for want, edit := range map[string]func(*Config){
		"no backends":                  func(c *Config) { c.Backends = nil },
		"backend number 1024":          func(c *Config) { c.Backends[0].ID = 1024 },
		"backend 1 is configured":      func(c *Config) { c.Backends = append(c.Backends, backend) },
		"backend 1 has no group":       func(c *Config) { c.Backends[0].Group = 0 },
		"backend 1 (group 1) has no d": func(c *Config) { c.Backends[0].Dir = "" },
		"backends 1 and 2 have the same directory": func(c *Config) {
			c.Backends = append(c.Backends, Backend{ID: 2, Group: 2, Dir: backend.Dir})
		},
		"index shards":                                   func(c *Config) { c.IndexShards = -1 },
		"MaxRequest of 5 bytes":                          func(c *Config) { c.MaxRequest = 5 },
		"less than MaxRequest":                           func(c *Config) { c.MaxMemory = 2 << 20 },
		"AuthCookie has 32 bytes":                        func(c *Config) { c.AuthCookie = strings.Repeat("x", 32) },
		"other machines cannot connect to a unix socket": func(c *Config) { c.Peers = []string{"unix:/x"} },
		"peers: remote":                                  func(c *Config) { c.Peers = []string{"x"} },
		"expected host:port":                             func(c *Config) { c.Listen = "127.0.0.1" },
		"bad port":                                       func(c *Config) { c.Listen = "127.0.0.1:x" },
		"must be an IP address":                          func(c *Config) { c.Listen = "example.org:1" },
		"other machines can reach it":                    func(c *Config) { c.Listen = "0.0.0.0:0" },
		`":0": other machines`:                           func(c *Config) { c.Listen = ":0" },
	} {
		t.Run(want, func(t *testing.T) {
			cfg := Config{Backends: []Backend{backend}, Logger: testLog(t)}
			edit(&cfg)
			_, err := Open(cfg)
			require.ErrorContains(t, err, want)
		})
	}
}

func TestListen(t *testing.T) {
	other := "127.0.0.2"
	if runtime.GOOS != "linux" {
		other = "127.0.0.1" // Other systems, such as macOS, have only one IPv4 loopback address.
	}
	for _, listen := range []string{"127.0.0.1:0", "localhost:0", other + ":0"} {
		n := startNode(t, func(c *Config) { c.Listen = listen })
		require.True(t, n.Addr().Addr().IsLoopback())
		require.Equal(t, n.Addr().String()+":2", n.Remote())
		dial(t, n).lookup("k", 0)
	}
}

// A node that listens on all addresses announces to each client the address that it has dialed.
func TestListenOnAllAddresses(t *testing.T) {
	if !porttest.Isolate(t) {
		return
	}
	n := startNode(t, func(c *Config) { c.Listen, c.AllowRemote = "0.0.0.0:0", true })
	require.True(t, strings.HasPrefix(n.Remote(), "127.0.0.1:"), n.Remote())
	for _, host := range []string{"127.0.0.1", "127.0.0.2"} {
		address := net.JoinHostPort(host, strings.Split(n.Remote(), ":")[1])
		nc, err := net.Dial("tcp", address)
		require.NoError(t, err)
		c := &client{t: t, nc: nc}
		r := c.call(wire.Header{Command: wire.CmdRouteList, Flags: wire.FlagNeedAck})
		var routes wire.RouteList
		require.NoError(t, routes.Decode(r.payload))
		require.Len(t, routes.Addrs, 1)
		require.Equal(t, address+":2", routes.Addrs[0].String())
		require.NoError(t, nc.Close())
	}
}

func TestDial(t *testing.T) {
	n := startNode(t)
	_, err := n.Dial(t.Context(), "tcp", "127.0.0.1:1026")
	require.ErrorContains(t, err, "127.0.0.1:1026: only the embedded node 127.0.0.1:1025 can be dialed")
	_, err = n.Dial(t.Context(), "tcp", "nonsense")
	require.Error(t, err)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = n.Dial(gone, "tcp", n.Addr().String())
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, n.Close())
	_, err = n.Dial(t.Context(), "tcp", n.Addr().String())
	require.ErrorIs(t, err, net.ErrClosed)
}

// During a shutdown, the node answers the running request and the request queued after it. It drops
// a partially received request, and then closes the connection.
func TestShutdown(t *testing.T) {
	both(t, func(t *testing.T, transport func(*Config)) {
		executing := make(chan struct{})
		release := make(chan struct{})
		n := startNode(t, transport, func(cfg *Config) {
			cfg.Intercept = func(h wire.Header) Fault {
				if h.ID == key("slow") {
					return Fault{Delay: 200 * time.Millisecond}
				}
				if h.ID == key("last") {
					close(executing)
					<-release
				}
				return Fault{}
			}
		})
		c := dial(t, n)
		for _, name := range []string{"slow", "slow", "last"} {
			h, payload := c.writeRequest(name, &wire.IOAttr{Flags: wire.IOAppend}, "x")
			c.send(h, payload)
		}
		h, payload := c.writeRequest("half", &wire.IOAttr{}, "x")
		h.Size = uint64(len(payload))
		_, err := c.nc.Write(append(h.Append(nil), payload[:10]...))
		require.NoError(t, err)
		<-executing
		done := make(chan error)
		go func() { done <- n.Shutdown(context.Background()) }()
		<-n.stopping
		close(release)
		seen := make(map[wire.ID]int)
		for range 3 {
			r := c.receive()
			require.Equal(t, wire.OK, r.Status)
			seen[r.ID]++
		}
		require.Equal(t, map[wire.ID]int{key("slow"): 2, key("last"): 1}, seen)
		c.requireClosed()
		require.NoError(t, <-done)
		require.NoError(t, n.Shutdown(t.Context()), "again")
		if n.listener != nil {
			_, err := net.Dial("tcp", n.Addr().String())
			require.Error(t, err)
		}
	})
}

// requireShutdownTimesOut shuts a node down with a time limit that starts only when the shutdown
// has begun. With a context that has already ended, Shutdown would act like Close and report no
// error.
func requireShutdownTimesOut(t *testing.T, n *Node) {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	go func() {
		<-n.stopping
		time.Sleep(50 * time.Millisecond)
		cancel(context.DeadlineExceeded)
	}()
	require.ErrorIs(t, n.Shutdown(ctx), context.DeadlineExceeded)
}

// A shutdown times out if a client does not read its replies.
func TestShutdownTimesOut(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport)
		c := dial(t, n)
		require.Equal(t, wire.OK, c.write("k", wire.IOAttr{}, strings.Repeat("x", 8<<20)).Status)
		io := wire.IOAttr{ID: key("k")}
		for range 16 {
			c.send(wire.Header{ID: key("k"), Group: 1, Command: wire.CmdRead}, io.Append(nil))
		}
		requireBacklog(t, n)
		requireShutdownTimesOut(t, n)
		c.requireClosed()
	})
}

func TestReopen(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{Logger: testLog(t)}
	for i := range 3 {
		n, err := OpenDir(dir, []uint32{5, 7}, cfg)
		require.NoError(t, err)
		c := dial(t, n)
		r := c.call(wire.Header{ID: wire.Handshake{Version: wire.Version226}.ID(), Command: wire.CmdReverseLookup})
		var routes wire.Routes
		require.NoError(t, routes.Decode(r.payload))
		require.Len(t, routes.Backends, 2)
		require.EqualValues(t, 5, routes.Backends[0].Group)
		require.EqualValues(t, 7, routes.Backends[1].Group)
		ids, err := os.ReadFile(filepath.Join(dir, "group-7", "ids"))
		require.NoError(t, err)
		require.Equal(t, ids, routes.Backends[1].IDs[0][:], "the ids stay the same")
		h, payload := c.writeRequest("k", &wire.IOAttr{Flags: wire.IOAppend}, "x")
		h.Group = 7
		require.Equal(t, wire.OK, c.call(h, payload).Status)
		io := wire.IOAttr{ID: key("k")}
		h.Command = wire.CmdRead
		require.Len(t, c.call(h, io.Append(nil)).payload, wire.IOAttrSize+i+1, "earlier writes are preserved")
		require.NoError(t, n.Close())
	}
}

func TestDataDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	_, running, err := Running(dir)
	require.NoError(t, err)
	require.False(t, running, "there is no such directory")

	cfg := Config{Logger: testLog(t)}
	n, err := OpenDir(dir, []uint32{1}, cfg)
	require.NoError(t, err)
	require.Nil(t, n.listener, "nothing that other users could connect to")
	socket := filepath.Join(dir, "node.sock")
	info, err := os.Lstat(socket)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600)|os.ModeSocket, info.Mode())
	remote, running, err := Running(dir)
	require.NoError(t, err)
	require.True(t, running)
	require.Equal(t, "unix:"+socket, remote)
	require.Equal(t, remote, n.Remote())
	status, _ := dial(t, n).lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)

	requireInUse := func() {
		t.Helper()
		_, err := OpenDir(dir, []uint32{1}, cfg)
		var inUse *InUseError
		require.ErrorAs(t, err, &inUse)
		require.Equal(t, &InUseError{Dir: dir, Remote: remote, PID: os.Getpid()}, inUse)
		require.ErrorContains(t, err, "stop it, or talk to its node at "+remote)
	}
	requireInUse()
	// The directory itself is also locked, so removing the lock file changes nothing.
	require.NoError(t, os.Remove(filepath.Join(dir, lockFile)))
	for range 2 {
		again, running, err := Running(dir)
		require.NoError(t, err)
		require.True(t, running)
		require.Equal(t, remote, again)
		requireInUse()
	}

	announced, err := os.ReadFile(filepath.Join(dir, nodeFile))
	require.NoError(t, err)
	require.NotContains(t, string(announced), dir, "the directory may have another name in a container")
	require.NoError(t, n.Close())
	for _, gone := range []string{nodeFile, socketFile} {
		_, err = os.Stat(filepath.Join(dir, gone))
		require.ErrorIs(t, err, os.ErrNotExist)
	}

	// Files left by a killed process are ignored.
	require.NoError(t, os.WriteFile(filepath.Join(dir, nodeFile), announced, 0o600))
	_, running, err = Running(dir)
	require.NoError(t, err)
	require.False(t, running)

	// Even if the node also listens on TCP, tools on this machine use the Unix socket.
	cfg.Listen = "127.0.0.1:0"
	n, err = OpenDir(dir, []uint32{1}, cfg)
	require.NoError(t, err)
	require.Equal(t, n.Addr().String()+":2", n.Remote())
	again, running, err := Running(dir)
	require.NoError(t, err)
	require.True(t, running)
	require.Equal(t, remote, again)
	require.NoError(t, n.Close())

	for _, groups := range [][]uint32{nil, {0}, {1, 1}} {
		_, err = OpenDir(dir, groups, cfg)
		require.Error(t, err, "groups %v", groups)
	}
	cfg.Listen = "192.0.2.1:1"
	_, err = OpenDir(dir, []uint32{1}, cfg)
	require.Error(t, err)
	_, running, err = Running(dir)
	require.NoError(t, err)
	require.False(t, running, "the lock is given back when opening fails")
}

// The socket works in a directory with a long path, although most systems limit the path of a
// socket to about a hundred bytes.
func TestDeepDataDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("d", 200), strings.Repeat("e", 200))
	n, err := OpenDir(dir, []uint32{1}, Config{Logger: testLog(t)})
	require.NoError(t, err)
	defer n.Close()
	remote, running, err := Running(dir)
	require.NoError(t, err)
	require.True(t, running)
	require.Equal(t, "unix:"+filepath.Join(dir, "node.sock"), remote)
	status, _ := dial(t, n).lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)
}

// If a socket cannot be created in the data directory, the node creates the socket elsewhere.
func TestSocketElsewhere(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, socketFile), []byte("not a socket"), 0o600))
	n, err := OpenDir(dir, []uint32{1}, Config{Logger: testLog(t)})
	require.NoError(t, err)
	remote, running, err := Running(dir)
	require.NoError(t, err)
	require.True(t, running)
	require.NotContains(t, remote, dir)
	status, _ := dial(t, n).lookup("k", 0)
	require.Equal(t, wire.ErrNotFound, status)
	require.NoError(t, n.Close())
	_, err = os.Stat(filepath.Dir(strings.TrimPrefix(remote, "unix:")))
	require.ErrorIs(t, err, os.ErrNotExist)
}

// A store error without a specific status is reported as a disk error.
func TestStatusOfErrors(t *testing.T) {
	n := startNode(t)
	require.Equal(t, wire.ErrIO, n.statusOf(&request{}, errors.New("surprise")))
	require.Equal(t, wire.OK, n.statusOf(&request{}, nil))
	require.Equal(t, wire.ErrConflict, n.statusOf(&request{}, wire.ErrConflict))
	require.Equal(t, wire.ErrAgain, n.statusOf(&request{}, context.Canceled))
}
