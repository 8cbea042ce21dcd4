//go:build unix

package access

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// openLog opens a log file for appending. If a command that runs as root creates the file, openLog
// gives the file to the owner of its directory. The registry, which runs as that user, can then
// write to the file too.
func openLog(path string) (*os.File, error) {
	if os.Geteuid() != 0 || isLinkOfRoot(path) {
		return os.OpenFile(path, logFlags, 0o640)
	}
	// Follow no other symbolic link. The directory's owner could have planted one, to make root
	// write to any file.
	if f, err := os.OpenFile(path, logFlags|os.O_EXCL, 0o640); err == nil {
		shareWithOwner(f, filepath.Dir(path))
		return f, nil
	}
	f, err := os.OpenFile(path, logFlags|syscall.O_NOFOLLOW, 0o640)
	if errors.Is(err, syscall.ELOOP) {
		return nil, fmt.Errorf("%s is a symbolic link of another user; set log.audit to its target", path)
	}
	return f, err
}

// isLinkOfRoot reports whether path is a symbolic link that root owns, such as /dev/stdout.
func isLinkOfRoot(path string) bool {
	info, err := os.Lstat(path)
	if err != nil || info.Mode()&os.ModeSymlink == 0 {
		return false
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	return ok && owner.Uid == 0
}

// shareWithOwner gives the file f the owner and group of the directory dir. If the directory is
// group-writable, it makes the file group-writable too. It ignores errors, because the registry
// logs an error itself if it later cannot write to the file.
func shareWithOwner(f *os.File, dir string) {
	info, err := os.Stat(dir)
	if err != nil {
		return
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok {
		_ = f.Chown(int(owner.Uid), int(owner.Gid))
	}
	if info.Mode()&0o020 != 0 {
		_ = f.Chmod(0o660)
	}
}
