package claim

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Owner describes a process that has claimed a directory, or is about to.
type Owner struct {
	Token   string `json:"token"` // random, and different for each claim
	Host    string `json:"host"`
	Process `json:"process"`
	Dir     string `json:"dir"` // the absolute path that the process uses
	// Mount is the kind of file system of Dir if its locks may not be shared, and otherwise empty.
	Mount    string `json:"mount"`
	Released bool   `json:"released"`
}

// Process identifies a process. Outside Linux, only PID is known.
type Process struct {
	PID       int    `json:"pid"`       // the ID in its own PID namespace
	Namespace string `json:"namespace"` // the PID namespace
	Boot      string `json:"boot"`      // the kernel's boot ID
	Started   string `json:"started"`   // in clock ticks since the boot
}

// Self describes this process as a new owner of dir, which must be absolute.
func Self(dir string) Owner {
	host, _ := os.Hostname() // The name is only for messages.
	return Owner{Token: rand.Text(), Host: host, Process: thisProcess(), Dir: dir, Mount: mountKind(dir)}
}

// String names the process in a message.
func (o Owner) String() string {
	switch {
	case o.PID == 0:
		return "another process"
	case o.Dir == "":
		return fmt.Sprintf("process %d", o.PID)
	}
	return fmt.Sprintf("process %d on %q (path %q)", o.PID, o.Host, o.Dir)
}

func (o Owner) path(name string) string { return filepath.Join(o.Dir, name) }

// mayRunBeside reports whether o may still use the directory, although newcomer has its lock.
func (o Owner) mayRunBeside(newcomer Owner) bool {
	sharesLocks := o.Mount == "" && newcomer.Mount == ""
	return !sharesLocks && !o.Released && !o.hasExited(newcomer.Process)
}

// recordSize is the unit to which a stored Owner is padded. A record can thus be overwritten on a
// full disk, and a cached file size stays correct.
const recordSize = 1024

// write stores o in a file of its directory, without truncating or replacing the file.
func (o Owner) write(name string, flags int) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	text = append(text, bytes.Repeat([]byte{' '}, recordSize-len(text)%recordSize)...)
	if info, err := os.Lstat(o.path(name)); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", o.path(name))
	}
	f, err := os.OpenFile(o.path(name), os.O_WRONLY|os.O_CREATE|flags, 0o600)
	if err != nil {
		return err
	}
	_ = f.Chmod(0o644) // A newcomer may be another user. Some file systems have no modes.
	_, err = f.Write(text)
	return errors.Join(err, f.Close())
}

// readOwner returns the zero value if the file is missing or unreadable.
func readOwner(path string) Owner {
	o, _ := openOwner(path)
	return o
}

// openOwner fails only if the file cannot be opened. It returns the zero value for other content
// than an Owner. Unlike a call of stat, it bypasses the caches of most network file systems.
func openOwner(path string) (Owner, error) {
	if err := engine.CheckPlain(path); err != nil {
		return Owner{}, err
	}
	f, err := os.Open(path)
	if err != nil {
		return Owner{}, err
	}
	defer f.Close()
	var o Owner
	if json.NewDecoder(f).Decode(&o) != nil {
		return Owner{}, nil
	}
	return o, nil
}
