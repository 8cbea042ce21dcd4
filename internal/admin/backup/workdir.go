package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
)

const (
	workPrefix = ".export-"
	// unlockedPrefix is that of a work directory until its lock is taken.
	unlockedPrefix = ".new-export-"
	workLock       = ".lock" // no repository has this name
)

// newWorkDir makes a directory in parent for one export, and removes those of exports that
// were killed. remove removes it.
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

// removeAbandoned removes the work directories whose exports have ended, as far as it can.
func removeAbandoned(parent string) {
	files, _ := os.ReadDir(parent)
	for _, f := range files {
		dir := filepath.Join(parent, f.Name())
		if strings.HasPrefix(f.Name(), workPrefix) && isAbandoned(filepath.Join(dir, workLock)) {
			_ = os.RemoveAll(dir)
		}
	}
}

// isAbandoned reports whether a lock is free. It takes the lock and fails to take it
// again, since some systems and file systems let everybody have it.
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
