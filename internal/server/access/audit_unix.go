//go:build unix

package access

import (
	"os"
	"path/filepath"
	"syscall"
)

// openLog opens a log to append to it. One that a command creates as root belongs to
// the owner of the directory, whose registry could not write to it otherwise.
func openLog(path string) (*os.File, error) {
	if os.Geteuid() == 0 {
		// O_EXCL follows no link: the owner of the directory may be hostile.
		if f, err := os.OpenFile(path, logFlags|os.O_EXCL, 0o640); err == nil {
			shareWithOwner(f, filepath.Dir(path))
			return f, nil
		}
	}
	return os.OpenFile(path, logFlags, 0o640)
}

// shareWithOwner lets those write to a file who may create files in its directory.
// What fails is reported by the registry, which cannot write then.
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
