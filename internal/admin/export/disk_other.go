//go:build !linux

package export

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
)

// syncTree makes everything below dir durable. Only Linux can sync a whole file system at once.
func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return syncEntries(path)
		}
		return syncPath(path, os.O_WRONLY) // Windows syncs only a file that is open for writing.
	})
}

// syncEntries makes the names in a directory durable.
func syncEntries(dir string) error {
	if runtime.GOOS == "windows" {
		return nil // It cannot sync a directory, but NTFS journals the changes of names in order.
	}
	return syncPath(dir, os.O_RDONLY)
}

func syncPath(path string, flag int) error {
	f, err := os.OpenFile(path, flag, 0)
	if err != nil {
		return err
	}
	return errors.Join(fsync.File(f), f.Close())
}
