package driverfs

import (
	"context"
	"fmt"
	"path"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// CheckOptions configure a Checker.
type CheckOptions struct {
	check.Options
	// Abandoned reports whether a file is an upload that nothing else would ever clean up, so that
	// a repair should remove it. If Abandoned is nil, no file counts as abandoned.
	Abandoned func(path string, attrs map[string][]byte) bool
	// Unique reports whether a path is never reused after its deletion. By default, any path may be
	// reused.
	Unique func(path string) bool
	// Derive, if not nil, returns the content of a file whose path determines it, or else nil.
	Derive func(ctx context.Context, path string) ([]byte, error)
}

// Checker extends check.Checker with checks of files and directories.
type Checker struct {
	*check.Checker
	fs  *FS
	opt CheckOptions

	incomplete map[string]bool // the directories that CheckListings has reported, but not repaired

	mu     sync.Mutex
	linked map[string]bool // caches up to maxLinked directories that are known to be listed in their parents
}

const maxLinked = 100_000

// NewChecker returns a Checker.
func NewChecker(fs *FS, opt CheckOptions) *Checker {
	c := &Checker{fs: fs, opt: opt, incomplete: make(map[string]bool), linked: make(map[string]bool)}
	opt.Overlay = fileOverlay{c}
	c.Checker = check.NewChecker(fs.store, opt.Options)
	return c
}

// fileOverlay implements check.Overlay.
type fileOverlay struct{ c *Checker }

func (o fileOverlay) CheckRecord(ctx context.Context, rec *format.Record) ([]check.Finding, bool, error) {
	return o.c.checkFile(ctx, rec)
}

func (o fileOverlay) Bury(ctx context.Context, rec *format.Record, ts format.Timestamp) error {
	return o.c.fs.writeTombstone(ctx, rec, ts, format.Content{})
}

// Outdated reports whether rec was deleted or replaced, according to its directory: the directory
// no longer lists the file, or may have an entry that is newer than rec.
func (o fileOverlay) Outdated(ctx context.Context, rec *format.Record) (bool, error) {
	d := o.c.fs.dir(path.Dir(rec.Name))
	if err := d.Refresh(ctx); err != nil {
		return false, err
	}
	e, visible, _ := d.lookup(path.Base(rec.Name))
	return !visible || e.Timestamp > rec.Timestamp || d.Damaged(), nil
}

func (o fileOverlay) Unique(name string) bool { return o.c.opt.Unique != nil && o.c.opt.Unique(name) }

func (o fileOverlay) SyncLog(ctx context.Context, name string) ([]check.Finding, error) {
	return check.SyncLog(ctx, o.c.Checker, o.c.logOf(name))
}

func (c *Checker) checkFile(ctx context.Context, rec *format.Record) (findings []check.Finding, done bool, err error) {
	if rec.State == format.StateQuarantined {
		findings = append(findings, check.Finding{Problem: "quarantined file", Path: rec.Name, Detail: "no group has an intact copy",
			Remedy: "push it again, or delete the images that refer to it; if a lost disk was recovered, run repair"})
	}
	if f, err := c.checkListed(ctx, rec); err != nil {
		return findings, false, err
	} else if f != nil {
		return append(findings, *f), true, nil
	}
	if c.opt.Abandoned != nil && c.Old(rec.Changed()) && c.opt.Abandoned(rec.Name, rec.Attrs) {
		f := check.Finding{
			Problem: "abandoned upload", Path: rec.Name,
			Detail: fmt.Sprintf("%d bytes, last written %s", rec.Size(), rec.Changed().Time().Format("2006-01-02 15:04")),
			Remedy: check.RemedyRepair,
		}
		return append(findings, c.Repair(f, func() error {
			_, err := c.fs.DeleteOlder(ctx, rec.Name, rec.Changed()+1)
			return err
		})), true, nil
	}
	return findings, false, nil
}

// checkListed finds files that are missing from their directories, and incomplete deletions.
func (c *Checker) checkListed(ctx context.Context, rec *format.Record) (*check.Finding, error) {
	d := c.fs.dir(path.Dir(rec.Name))
	if err := d.Refresh(ctx); err != nil {
		return nil, err
	}
	e, visible, found := d.lookup(path.Base(rec.Name))
	if visible {
		return c.checkLinked(ctx, d.path)
	}
	if !c.Old(rec.Changed()) {
		return nil, nil
	}
	_, clear, _ := d.marks()
	deleted := clear
	if found && e.Unlinked {
		deleted = max(deleted, e.Timestamp)
	}
	if deleted > rec.Timestamp {
		f := check.Finding{Problem: "half-deleted file", Path: rec.Name, Detail: "its directory lists it as deleted", Remedy: check.RemedyRepair}
		f = c.Repair(f, func() error { return c.fs.writeTombstone(ctx, rec, deleted, rec.Content) })
		return &f, nil
	}
	f := check.Finding{Problem: "unlisted file", Path: rec.Name, Remedy: check.RemedyRepair}
	f = c.Repair(f, func() error {
		now, err := c.fs.groups.ReadRecord(ctx, rec.Name)
		if err != nil {
			return err
		}
		if !now.Exists() {
			return nil
		}
		// This repair cannot undo a concurrent deletion. relist derives the timestamp of its LINK
		// entry from the file's record and old entry, not from the clock, so the deletion is newer
		// and wins.
		if err := c.fs.relist(ctx, now, e.Timestamp); err != nil {
			return err
		}
		_, err = c.checkLinked(ctx, d.path)
		return err
	})
	return &f, nil
}

// checkLinked checks that the nonempty directory p and each of its ancestors are listed in their
// parents' journals. It reports the first directory that is not listed.
func (c *Checker) checkLinked(ctx context.Context, p string) (*check.Finding, error) {
	for dir := p; dir != "/"; dir = path.Dir(dir) {
		c.mu.Lock()
		known := c.linked[dir]
		c.mu.Unlock()
		if known {
			return nil, nil
		}
		listed, err := c.fs.isDir(ctx, dir)
		if err != nil {
			return nil, err
		}
		if listed {
			continue
		}
		d := c.fs.dir(dir)
		if err := d.Refresh(ctx); err != nil {
			return nil, err
		}
		if _, newest := d.entries(); !c.Old(newest) {
			return nil, nil
		}
		f := check.Finding{Problem: "unlisted directory", Path: dir, Remedy: check.RemedyRepair}
		f = c.Repair(f, func() error { return c.fs.linkDir(ctx, dir) })
		return &f, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.linked) >= maxLinked {
		clear(c.linked)
	}
	for dir := p; dir != "/"; dir = path.Dir(dir) {
		c.linked[dir] = true
	}
	return nil, nil
}
