package main

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
)

const (
	block  = 4096
	sector = 512
)

// disk tracks the changes that a power loss may undo. As in POSIX, a file's content is durable only
// after the file is synced, and a directory's entries only after the directory is synced.
type disk struct {
	faults
	files string
	lost  string // a directory that keeps removed files until their removal is synced

	mu      sync.Mutex
	old     map[uint64]*contents        // the synced contents of modified files, by inode
	dropped map[uint64]map[int64][]byte // the on-disk content of blocks that a failed sync did not write, by inode
	changes []change                    // unsynced directory changes, in order
	kept    int                         // a counter that gives each file in the directory "lost" a unique name
}

// contents is the synced state of a file, which a power loss may restore.
type contents struct {
	size   int64
	blocks map[int64][]byte // the old content of overwritten blocks
}

// change is an unsynced change to a directory entry.
type change struct {
	dir        string
	made, gone string
	kept       string // the saved copy of a replaced or removed file; empty if there was none, or it was a directory
}

func newDisk(files, lost string) *disk {
	return &disk{files: files, lost: lost, old: make(map[uint64]*contents), dropped: make(map[uint64]map[int64][]byte)}
}

func (d *disk) begin() error {
	d.set(fault{})
	if err := os.RemoveAll(d.lost); err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(d.files, 0o700), os.MkdirAll(d.lost, 0o700))
}

func (d *disk) real(path string) string { return filepath.Join(d.files, path) }

func (d *disk) exists(path string) bool {
	_, err := os.Lstat(d.real(path))
	return err == nil
}

func (d *disk) inode(path string) uint64 {
	info, err := os.Lstat(d.real(path))
	if err != nil {
		return 0
	}
	return info.Sys().(*syscall.Stat_t).Ino
}

// before saves the part of a file that is about to change, so that a power loss can restore it. It
// must be called ahead of a write of n bytes at off or, with n < 0, a truncation at off. It ignores
// files that have been removed.
func (d *disk) before(ino uint64, path string, off, n int64) {
	f, err := os.Open(d.real(path))
	if err != nil {
		return
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Sys().(*syscall.Stat_t).Ino != ino {
		return
	}
	c := d.old[ino]
	if c == nil {
		c = &contents{size: info.Size(), blocks: make(map[int64][]byte)}
		d.old[ino] = c
	}
	end := off + n
	if n < 0 {
		end = c.size
	}
	for at := off / block * block; at < end; at += block { // blocks that a failed sync dropped become dirty again
		if b := d.dropped[ino][at]; b != nil {
			c.blocks[at] = b
			delete(d.dropped[ino], at)
		}
	}
	for at := off / block * block; at < min(end, c.size); at += block {
		if c.blocks[at] == nil {
			b := make([]byte, min(block, c.size-at))
			_, _ = f.ReadAt(b, at)
			c.blocks[at] = b
		}
	}
}

// markSynced records that a file was synced, so that a power loss no longer reverts its changes.
func (d *disk) markSynced(ino uint64) { delete(d.old, ino) }

// drop simulates how Linux handles a failed sync: it marks the file's unwritten blocks as clean, so
// no later sync writes them. Reads still return the new content, but only until the file system is
// unmounted.
func (d *disk) drop(ino uint64, size int64) {
	c := d.old[ino]
	if c == nil {
		return
	}
	delete(d.old, ino)
	blocks := d.dropped[ino]
	if blocks == nil {
		blocks = make(map[int64][]byte)
		d.dropped[ino] = blocks
	}
	for at := int64(0); at < size; at += block {
		if old := c.blocks[at]; old != nil || at+block > c.size {
			blocks[at] = append(make([]byte, 0, block), old...)[:block]
		}
	}
}

// evict simulates dropping the page cache: blocks lost to a failed sync revert to their on-disk
// content.
func (d *disk) evict() error {
	return d.eachFile(func(path string, ino uint64, size int64) error {
		if len(d.dropped[ino]) == 0 {
			return nil
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		for at, b := range d.dropped[ino] {
			if at < size {
				if _, err := f.WriteAt(b[:min(block, size-at)], at); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func (d *disk) eachFile(do func(path string, ino uint64, size int64) error) error {
	return filepath.WalkDir(d.files, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !e.Type().IsRegular() {
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		return do(path, info.Sys().(*syscall.Stat_t).Ino, info.Size())
	})
}

// keep creates a hard link to a file that is about to be removed, so that a power loss can undo the
// removal. It returns the path of the link, or "" if it cannot create one.
func (d *disk) keep(path string) string {
	d.kept++
	kept := filepath.Join(d.lost, fmt.Sprint(d.kept))
	if os.Link(d.real(path), kept) != nil {
		return "" // directories cannot be linked
	}
	return kept
}

func (d *disk) note(c change) { d.changes = append(d.changes, c) }

// moved updates the directory paths in the unsynced changes (d.changes) after a rename.
func (d *disk) moved(from, to string) {
	for i := range d.changes {
		if c := &d.changes[i]; c.dir == from || strings.HasPrefix(c.dir, from+"/") {
			c.dir = to + c.dir[len(from):]
		}
	}
}

func (d *disk) syncFolder(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.changes = slices.DeleteFunc(d.changes, func(c change) bool {
		if c.dir == path && c.kept != "" {
			_ = os.Remove(c.kept)
		}
		return c.dir == path
	})
}

// losePower undoes a random part of the unsynced changes. A directory keeps its changes up to a
// random point, and loses all later ones. A file can lose any of its unsynced blocks or sectors.
func (d *disk) losePower(rng *rand.Rand) error {
	share := []int{0, 100, rng.IntN(101)}[rng.IntN(3)] // the percentage of changes that survive
	survives := func() bool { return rng.IntN(100) < share }
	lost := make([]bool, len(d.changes))
	hasLoss := make(map[string]bool) // the directories that have lost a change, and so lose all later changes too
	for i, c := range d.changes {
		lost[i] = hasLoss[c.dir] || !survives()
		hasLoss[c.dir] = lost[i]
	}
	for i, c := range slices.Backward(d.changes) {
		if !lost[i] {
			continue
		}
		if err := d.undo(c); err != nil {
			return fmt.Errorf("undo %+v: %w", c, err)
		}
	}
	return d.eachFile(func(path string, ino uint64, size int64) error {
		if c := d.old[ino]; c != nil {
			return c.comeBack(path, size, survives, rng)
		}
		return nil
	})
}

func (d *disk) undo(c change) error {
	if !d.exists(c.dir) { // the directory itself was removed, and the power loss has not undone that
		return nil
	}
	made, gone := d.real(filepath.Join(c.dir, c.made)), d.real(filepath.Join(c.dir, c.gone))
	switch {
	case c.gone == "" && c.kept == "":
		return os.RemoveAll(made)
	case c.gone == "":
		return os.Rename(c.kept, made)
	case c.made == "" && c.kept == "":
		return os.Mkdir(gone, 0o700)
	case c.made == "":
		return os.Rename(c.kept, gone)
	}
	if err := os.Rename(made, gone); err != nil {
		return err
	}
	d.moved(filepath.Join(c.dir, c.made), filepath.Join(c.dir, c.gone))
	if c.kept == "" {
		return nil
	}
	return os.Rename(c.kept, made)
}

// comeBack simulates the state in which a file comes back after a power loss, by reverting a random
// part of the file's unsynced changes. size is the file's current size.
func (c *contents) comeBack(path string, size int64, survives func() bool, rng *rand.Rand) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	for at := int64(0); at < max(size, c.size); at += block {
		old := c.blocks[at]
		if old == nil && at+block <= c.size || survives() {
			continue // the block is unchanged, or happened to reach the disk
		}
		if old == nil {
			old = make([]byte, block)
			if at < c.size { // this block holds the old end of the file, and was not modified
				continue
			}
		}
		from := 0
		if rng.IntN(4) == 0 { // a torn write
			from = min(rng.IntN(block/sector)*sector, len(old))
		}
		if _, err := f.WriteAt(old[from:], at+int64(from)); err != nil {
			return err
		}
	}
	if !survives() {
		size = c.size
	}
	return f.Truncate(size)
}
