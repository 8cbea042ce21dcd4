// Package datadir names the small files that the server keeps in its data directory, and reads and
// writes all of them in one way. The storage, the audit trail, and the cache of the bucket have
// their own files there.
package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
)

// File is one of the server's files.
type File struct {
	name string
	mode fs.FileMode
}

// Other versions of the program use these files too, so their names and formats must not change.
var (
	// Logins holds the store's marker (see package exposure).
	Logins = File{"logins.json", 0o644}
	// Protections holds the rules that commands enforce without the registry's configuration. It is
	// missing if the registry that ran last had none.
	Protections = File{"protections.json", 0o644}
	// Address holds the address of the running registry. A killed registry leaves it behind.
	Address = File{"registry.json", 0o644}
	// StatusKey holds the secret with which local commands ask the running registry for its status.
	StatusKey = File{"status.key", 0o600}
	// Starts lists the latest starts. An orderly stop removes it, so each start but the first has
	// followed a crash.
	Starts = File{"starts", 0o600}
	// Habits holds hashes of the requests that work.
	Habits = File{"habits", 0o600}
	// ReachedHost holds the last http.host that clients have reached.
	ReachedHost = File{"reached-host", 0o644}
	// WebhookQueue holds the events that wait for webhooks. NextWebhookQueue is about to replace
	// it.
	WebhookQueue     = File{"webhook-queue", 0o600}
	NextWebhookQueue = File{"webhook-queue.next", 0o600}
	webhookLock      = File{"webhook-queue.lock", 0o600} // only in a LockedDir
)

// maxSize limits how many bytes Read accepts.
const maxSize = 16 << 20

// Read returns the file's content in the data directory dir, which is "" if the registry has none.
// The error matches fs.ErrNotExist if the file is missing. Read never blocks on a named pipe.
func (f File) Read(dir string) ([]byte, error) {
	path := filepath.Join(dir, f.name)
	info, err := os.Stat(path)
	switch {
	case dir == "", errors.Is(err, syscall.ENOTDIR):
		return nil, fs.ErrNotExist
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular(), info.Size() > maxSize:
		return nil, fmt.Errorf("%s is not a regular file of at most %d MiB", path, maxSize>>20)
	}
	return os.ReadFile(path)
}

// Name returns the file's name within the data directory.
func (f File) Name() string { return f.name }

// Dir is a data directory whose files this process changes. The zero value ignores all changes.
type Dir struct {
	Path string
	// IsOwned reports whether this process still owns the directory, which another one can take
	// over during a pause. Changes are ignored while it reports false. It may be nil if the caller
	// has just checked that.
	IsOwned func() bool
}

func (d Dir) mayChange() bool { return d.Path != "" && (d.IsOwned == nil || d.IsOwned()) }

// Write replaces a file atomically. It leaves an up-to-date file alone, so that a start on a full
// disk needs no space for it.
func (d Dir) Write(f File, content []byte) error {
	if !d.mayChange() {
		return nil
	}
	if old, err := f.Read(d.Path); err == nil && bytes.Equal(old, content) {
		return nil
	}
	return atomicfile.Write(filepath.Join(d.Path, f.name), content, f.mode)
}

// Remove removes a file if it exists.
func (d Dir) Remove(f File) error {
	if !d.mayChange() {
		return nil
	}
	if err := os.Remove(filepath.Join(d.Path, f.name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
