package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filelock"
)

// UserState returns the program's directory within the user's state directory, or "" if the user
// has none. It need not exist.
func UserState() string {
	state := os.Getenv("XDG_STATE_HOME")
	if state == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return ""
		}
		state = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(state, "elliptics-registry")
}

// LockedDir holds the WebhookQueue of a registry that has no data directory. Several registries may
// be given the same path, so only the holder of a lock uses it. The directory and the lock are
// created by the first use, so that a registry without webhooks writes nothing.
type LockedDir struct {
	Dir

	mu      sync.Mutex
	lock    *os.File // nil until the lock is taken
	isEnded bool     // the lock is lost or released
}

// NewLockedDir does no I/O.
func NewLockedDir(path string) *LockedDir {
	d := new(LockedDir)
	d.Dir = Dir{Path: path, IsOwned: func() bool { return d.Claim() == nil }}
	return d
}

// Salvage is like Dir.Salvage, but the file of another running registry counts as missing.
func (d *LockedDir) Salvage(f File) (io.ReadCloser, error) {
	if !d.has(f) || d.claim(true) != nil {
		return nil, fs.ErrNotExist
	}
	return d.Dir.Salvage(f)
}

func (d *LockedDir) has(f File) bool {
	_, err := os.Lstat(filepath.Join(d.Path, f.name))
	return err == nil
}

// Claim takes the lock if necessary. Its error says why this process cannot use the directory.
func (d *LockedDir) Claim() error { return d.claim(false) }

// claim takes over an existing queue only if the caller is about to read it.
func (d *LockedDir) claim(willRead bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lock == nil && !d.isEnded {
		return d.acquire(willRead)
	}
	// The loss is final, because the queue has probably vanished with the lock.
	d.isEnded = d.isEnded || !isInPlace(d.lock)
	if d.isEnded {
		return fmt.Errorf("the lock in %s was removed", d.Path)
	}
	return nil
}

func (d *LockedDir) acquire(willRead bool) error {
	if err := os.MkdirAll(d.Path, 0o750); err != nil {
		return err
	}
	lock, err := os.OpenFile(filepath.Join(d.Path, webhookLock.name), os.O_RDWR|os.O_CREATE, webhookLock.mode)
	if err != nil {
		return err
	}
	isFree, err := filelock.Try(lock, true)
	if err != nil {
		return errors.Join(fmt.Errorf("cannot lock %s: %w", lock.Name(), err), lock.Close())
	}
	isForeign := !willRead && d.has(WebhookQueue)
	if !isFree || isForeign {
		return errors.Join(fmt.Errorf("another registry uses %s", d.Path), lock.Close())
	}
	d.lock = lock
	return nil
}

// isInPlace reports whether an open file still has its name.
func isInPlace(f *os.File) bool {
	opened, openedErr := f.Stat()
	named, namedErr := os.Stat(f.Name())
	return openedErr == nil && namedErr == nil && os.SameFile(opened, named)
}

// Close releases the lock, unless a hung disk is delaying its use. The end of the process then
// releases it.
func (d *LockedDir) Close() {
	if !d.mu.TryLock() {
		return
	}
	defer d.mu.Unlock()
	d.isEnded = true
	if d.lock != nil {
		filelock.Unlock(d.lock) // A child process may share the descriptor.
		_ = d.lock.Close()
	}
}
