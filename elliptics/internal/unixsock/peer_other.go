//go:build !linux

package unixsock

import "net"

// Peer describes the process at the other end of a connection, for logs.
func Peer(*net.UnixConn) string { return "a local process" }
