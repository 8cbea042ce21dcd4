//go:build unix

package access

import (
	"os"
	"path/filepath"
	"syscall"
)

// openLog opens a log file for appending. If a command that runs as root creates the file, openLog
// gives the file to the owner of its directory. The registry, which runs as that user, can then
// write to the file too.
func openLog(path string) (*os.File, error) {
	if os.Geteuid() == 0 {
		// Create the file with O_EXCL, which does not follow symbolic links. The directory's owner
		// could have planted such a link.
		if f, err := os.OpenFile(path, logFlags|os.O_EXCL, 0o640); err == nil {
			shareWithOwner(f, filepath.Dir(path))
			return f, nil
		}
	}
	return os.OpenFile(path, logFlags, 0o640)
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
