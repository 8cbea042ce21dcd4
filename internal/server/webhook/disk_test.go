package webhook

import (
	"bytes"
	"io"
	"io/fs"
	"maps"
	"sync"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

// fakeDisk is a data directory in memory, which can be full, slow, or hung.
type fakeDisk struct {
	mu      sync.Mutex
	files   map[datadir.File]fakeFile
	changes int
	isFull  bool
	delay   time.Duration // of each append
	hang    chan struct{} // if not nil, appends wait until it is closed
}

type fakeFile struct {
	content []byte // never changed in place
	synced  int
}

func newFakeDisk() *fakeDisk { return &fakeDisk{files: make(map[datadir.File]fakeFile)} }

func (d *fakeDisk) locked(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

func (d *fakeDisk) queueFile() (f fakeFile) {
	d.locked(func() { f = d.files[datadir.WebhookQueue] })
	return f
}

// clone returns a healthy disk with the files as a kill would leave them.
func (d *fakeDisk) clone() *fakeDisk {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &fakeDisk{files: maps.Clone(d.files)}
}

func (d *fakeDisk) Salvage(f datadir.File) (io.ReadCloser, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	file, exists := d.files[f]
	if !exists {
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(file.content)), nil
}

func (d *fakeDisk) Append(f datadir.File, content []byte) (err error) {
	d.mu.Lock()
	delay, hang := d.delay, d.hang
	d.mu.Unlock()
	time.Sleep(delay)
	if hang != nil {
		<-hang
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isFull {
		content = content[:len(content)/2]
		err = syscall.ENOSPC
	}
	file := d.files[f]
	file.content = append(bytes.Clone(file.content), content...)
	d.files[f] = file
	d.changes++
	return err
}

func (d *fakeDisk) Sync(f datadir.File) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	file, exists := d.files[f]
	if !exists {
		return fs.ErrNotExist
	}
	d.files[f] = fakeFile{file.content, len(file.content)}
	d.changes++
	return nil
}

func (d *fakeDisk) Rename(from, to datadir.File) error {
	d.locked(func() {
		d.files[to] = d.files[from]
		delete(d.files, from)
		d.changes++
	})
	return nil
}

func (d *fakeDisk) Remove(f datadir.File) error {
	d.locked(func() {
		delete(d.files, f)
		d.changes++
	})
	return nil
}
