package unixsock

import (
	"fmt"
	"net"
	"syscall"
)

// Peer describes the process at the other end of a connection, for logs.
func Peer(nc *net.UnixConn) string {
	raw, err := nc.SyscallConn()
	if err != nil {
		return "a local process"
	}
	var cred *syscall.Ucred
	ctl := raw.Control(func(fd uintptr) {
		cred, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	if ctl != nil || err != nil {
		return "a local process"
	}
	return fmt.Sprintf("process %d of user %d", cred.Pid, cred.Uid)
}
