package export

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

const (
	workPrefix = ".export-"
	// unlockedPrefix starts the name of a new work directory. The directory gets workPrefix only
	// after it is locked, because another export could otherwise mistake it for an abandoned
	// directory and remove it.
	unlockedPrefix = ".new-export-"
	workLock       = ".lock"
	// workFiles is the subdirectory for the export, which removes it before each attempt.
	workFiles = "files"
)

// newWorkDir creates a locked work directory in parent. It returns the path for the export's files,
// and a function that removes everything. It also removes the work directories of killed exports.
func newWorkDir(parent string) (files string, remove func() error, err error) {
	if runtime.GOOS == "windows" { // It cannot rename the directory of an open lock file.
		dir, err := os.MkdirTemp(parent, workPrefix)
		return filepath.Join(dir, workFiles), func() error { return removeWorkDir(dir) }, err
	}
	removeAbandoned(parent)
	unlocked, err := os.MkdirTemp(parent, unlockedPrefix)
	if err != nil {
		return "", nil, err
	}
	f, err := os.Create(filepath.Join(unlocked, workLock))
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(unlocked))
	}
	dir := filepath.Join(parent, workPrefix+strings.TrimPrefix(filepath.Base(unlocked), unlockedPrefix))
	if _, err = lock(f); err == nil {
		err = os.Rename(unlocked, dir)
	}
	if err != nil {
		return "", nil, errors.Join(err, f.Close(), removeClosed(unlocked))
	}
	return filepath.Join(dir, workFiles), func() error { return errors.Join(f.Close(), removeWorkDir(dir)) }, nil
}

// removeWorkDir removes the lock file last, so that the next export finishes an interrupted
// removal.
func removeWorkDir(dir string) error {
	if err := removeClosed(filepath.Join(dir, workFiles)); err != nil {
		return err
	}
	return removeClosed(dir)
}

// removeClosed removes a directory whose files have been closed. NFS and FUSE keep a deleted file
// under a hidden name while it is open, and may process its closing a moment later.
func removeClosed(dir string) error {
	for range 10 {
		if os.RemoveAll(dir) == nil {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return os.RemoveAll(dir)
}

// removeAbandoned removes the work directories of exports that are no longer running. It ignores
// errors.
func removeAbandoned(parent string) {
	files, _ := os.ReadDir(parent)
	for _, f := range files {
		dir := filepath.Join(parent, f.Name())
		if strings.HasPrefix(f.Name(), workPrefix) && isAbandoned(filepath.Join(dir, workLock)) {
			_ = removeWorkDir(dir)
		}
	}
}

// isAbandoned reports whether no process holds the lock on a lock file. On a system without file
// locks, locking always appears to succeed, so every file would look abandoned. To detect such a
// system, isAbandoned locks the file twice, and requires the second attempt to fail.
func isAbandoned(name string) bool {
	first, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer first.Close()
	second, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer second.Close()
	if free, err := lock(first); err != nil || !free {
		return false
	}
	free, err := lock(second)
	return err == nil && !free
}
