// Package porttest provides addresses on which the servers of tests can listen safely.
package porttest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"syscall"
	"testing"
)

// The reserved ports are below the ephemeral range. An ephemeral port would be unsafe, because the
// kernel could give it to another socket before the test's server has started, or while that server
// restarts.
const firstPort, ports = 10_000, 10_000

// Address returns a loopback address whose TCP port is unused. No other call, in any process,
// returns the same address until the test ends.
func Address(t testing.TB) string {
	t.Helper()
	var err error
	for range 100 {
		address := fmt.Sprint("127.0.0.1:", firstPort+rand.IntN(ports))
		var lock net.PacketConn
		if lock, err = reserve(address); err == nil {
			t.Cleanup(func() { _ = lock.Close() })
			return address
		}
	}
	t.Fatalf("cannot reserve a port: %v", err)
	return ""
}

// reserve binds the UDP port of an address, which serves as a lock between processes, and checks
// that the TCP port is unused.
func reserve(address string) (lock net.PacketConn, err error) {
	if lock, err = net.ListenPacket("udp4", address); err != nil {
		return nil, err
	}
	// Block forks during the check. A forked child would inherit the TCP listener, and keep the
	// port busy until it called exec. This is done only on Linux: on macOS, net.Listen takes
	// ForkLock itself, so holding the lock here could deadlock.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp4", address)
	if err != nil {
		_ = lock.Close()
		return nil, err
	}
	_ = l.Close()
	return lock, nil
}
