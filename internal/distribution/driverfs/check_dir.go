package driverfs

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// CheckDir compares the journal of a directory with the records of its files. It returns the
// entries of the directory.
func (c *Checker) CheckDir(ctx context.Context, p string) (entries []Entry, findings []check.Finding, err error) {
	findings, readable, err := check.RepairLog(ctx, c.Checker, c.logOf(p))
	if err != nil {
		return nil, findings, err
	}
	if c.incomplete[p] {
		findings = nil
	}
	if readable < len(c.fs.groups.IDs)/2+1 && !c.Repairs() {
		return nil, findings, nil
	}
	d := c.fs.dir(p)
	if err := d.Refresh(ctx); err != nil {
		return nil, findings, err
	}
	entries, _ = d.entries()
	for _, e := range entries {
		if e.Kind == format.KindDir {
			continue
		}
		f, err := c.checkEntry(ctx, d, e)
		if err != nil {
			return entries, findings, err
		}
		if f != nil {
			findings = append(findings, *f)
		}
	}
	return entries, findings, nil
}

// logOf describes the journal of a directory for the repair functions of package check.
func (c *Checker) logOf(p string) check.Log[*format.LogState] {
	return check.Log[*format.LogState]{
		Key: format.DirKey(p), Name: p, What: "directory log", Flags: format.FlagsDirLog, Empty: emptyDir, Remedy: check.RemedyFsck,
		MayLackEntries: func(ctx context.Context) bool {
			_, err := c.fs.ReadJournal(ctx, p)
			return err != nil
		},
	}
}

// checkEntry compares a file's entry in the journal of its directory with the file's record.
func (c *Checker) checkEntry(ctx context.Context, d directory, e Entry) (*check.Finding, error) {
	p := join(d.path, e.Name)
	if err := c.Throttle(ctx, 1<<10); err != nil {
		return nil, err
	}
	rec, err := c.fs.groups.ReadRecord(ctx, p)
	if err != nil {
		return nil, err
	}
	var f check.Finding
	switch {
	case rec.Unknown():
		return c.checkUnreadable(ctx, p)
	case !rec.Exists():
		if !c.Old(e.Mtime) {
			return nil, nil
		}
		f = check.Finding{Problem: "dangling entry", Path: p, Detail: "listed, but missing", Remedy: check.RemedyRepair}
		f = c.Repair(f, func() error {
			rec, err := c.fs.groups.ReadRecord(ctx, p)
			if err != nil {
				return err
			}
			if rec.Exists() {
				return nil
			}
			// Use the dangling entry's timestamp, so that a newer entry for the name survives.
			return c.fs.unlink(ctx, p, e.Mtime)
		})
	case len(rec.Attrs) == 0 && c.Old(rec.Changed()) && c.Old(e.Mtime) && (rec.Kind() != e.Kind || rec.Size() != e.Size):
		f = check.Finding{Problem: "outdated entry", Path: p, Detail: fmt.Sprintf("listed with %d bytes, has %d", e.Size, rec.Size()), Remedy: check.RemedyRepair}
		f = c.Repair(f, func() error { return c.fs.relist(ctx, rec, e.Mtime) })
	default:
		return nil, nil
	}
	return &f, nil
}

// checkUnreadable reports a listed file whose record is damaged. It writes the file again if its
// content can be derived.
func (c *Checker) checkUnreadable(ctx context.Context, p string) (*check.Finding, error) {
	f := check.Finding{
		Problem: check.UnreadableRecord, Path: p, Detail: "damaged in too many groups",
		Remedy: "push the file again, or delete it; if neither is possible, run repair --accept-loss",
	}
	if c.opt.Derive == nil {
		return &f, nil
	}
	content, err := c.opt.Derive(ctx, p)
	if err != nil {
		return nil, err
	}
	if content != nil {
		f.Remedy = check.RemedyFsck
		f = c.Repair(f, func() error { return c.fs.Put(ctx, p, content) })
	}
	return &f, nil
}
