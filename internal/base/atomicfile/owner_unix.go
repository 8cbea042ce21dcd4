//go:build unix

package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives a new file the owner and the group of the named file, which it will replace.
func copyOwner(to *os.File, name string, from fs.FileInfo) error {
	stat := from.Sys().(*syscall.Stat_t)
	err := to.Chown(int(stat.Uid), int(stat.Gid))
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	// Only a member can assign a group. Another group changes nobody's access if the group has the
	// same permissions as others.
	forGroup := from.Mode() >> 3 & 0o7
	forOthers := from.Mode() & 0o7
	if int(stat.Uid) == os.Geteuid() && forGroup == forOthers {
		return nil
	}
	return fmt.Errorf(`this user cannot keep the owner and the group of %s (%d:%d); run the command as root, or let root run "chown %d:%d %[1]s"`,
		name, stat.Uid, stat.Gid, os.Geteuid(), os.Getegid())
}
