package engine

import (
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// writeParts writes parts consecutively at pos, with a single pwritev if f is a real file.
func writeParts(f vfs.File, parts [][]byte, pos int64) error {
	file, ok := f.(syscall.Conn)
	if !ok || len(parts) == 1 {
		return writeEach(f, parts, pos)
	}
	conn, err := file.SyscallConn()
	if err != nil {
		return err
	}
	written := 0
	err = conn.Control(func(fd uintptr) { written, _ = unix.Pwritev(int(fd), parts, pos) })
	if err != nil {
		return err
	}
	// The vectored write may have been incomplete. Write any remaining bytes with ordinary writes,
	// which also report any error.
	for len(parts) > 0 && written >= len(parts[0]) {
		written -= len(parts[0])
		pos += int64(len(parts[0]))
		parts = parts[1:]
	}
	if len(parts) == 0 {
		return nil
	}
	written = max(written, 0)
	if _, err := f.WriteAt(parts[0][written:], pos+int64(written)); err != nil {
		return err
	}
	return writeEach(f, parts[1:], pos+int64(len(parts[0])))
}
