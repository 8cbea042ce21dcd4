//go:build !race

package cork

import (
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tryWrite sends as much of head and tail as the socket takes at once, and returns the number of
// bytes. It leaves waiting and errors to the caller's ordinary write of the rest.
//
// The system call cannot block, so it is hidden from Go's scheduler. Otherwise, the scheduler hands
// the processor of a slightly slow write to another thread, and then looks for further such calls
// every 20 µs.
func tryWrite(c net.Conn, head, tail []byte) (sent int) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Write(func(fd uintptr) (done bool) {
		vector := [...]unix.Iovec{{Base: unsafe.SliceData(head)}, {Base: unsafe.SliceData(tail)}}
		vector[0].SetLen(len(head))
		vector[1].SetLen(len(tail))
		n, _, errno := unix.RawSyscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&vector)), uintptr(len(vector)))
		if errno == 0 {
			sent = int(n)
		}
		return true
	})
	return sent
}
