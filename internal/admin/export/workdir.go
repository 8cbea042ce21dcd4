package export

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
)

const (
	workPrefix = ".export-"
	// unlockedPrefix starts the name of a new work directory. The directory gets workPrefix only
	// after it is locked, because another export could otherwise mistake it for an abandoned
	// directory and remove it.
	unlockedPrefix = ".new-export-"
	workLock       = ".lock" // the lock file; its name cannot collide with a repository name
)

// newWorkDir creates a locked work directory in parent, and returns a function that removes the
// directory. newWorkDir also removes the work directories of killed exports.
func newWorkDir(parent string) (dir string, remove func() error, err error) {
	removeAbandoned(parent)
	unlocked, err := os.MkdirTemp(parent, unlockedPrefix)
	if err != nil {
		return "", nil, err
	}
	f, err := os.Create(filepath.Join(unlocked, workLock))
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(unlocked))
	}
	dir = filepath.Join(parent, workPrefix+strings.TrimPrefix(filepath.Base(unlocked), unlockedPrefix))
	if _, err = lock(f); err == nil {
		err = os.Rename(unlocked, dir)
	}
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(unlocked), f.Close())
	}
	return dir, func() error { return errors.Join(os.RemoveAll(dir), f.Close()) }, nil
}

// removeAbandoned removes the work directories of exports that are no longer running. It ignores
// errors.
func removeAbandoned(parent string) {
	files, _ := os.ReadDir(parent)
	for _, f := range files {
		dir := filepath.Join(parent, f.Name())
		if strings.HasPrefix(f.Name(), workPrefix) && isAbandoned(filepath.Join(dir, workLock)) {
			_ = os.RemoveAll(dir)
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
