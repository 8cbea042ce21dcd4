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
	findings, readable, err := check.RepairLog(ctx, c.Checker, logOf(p))
	if err != nil {
		return nil, findings, err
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

// logOf describes the journal of a directory for the repair functions of package check. If no group
// can read the journal, a repair recreates it empty, and checkFile later adds the directory's files
// to it again.
func logOf(p string) check.Log[*format.LogState] {
	return check.Log[*format.LogState]{
		Key: format.DirKey(p), Name: p, What: "directory log", Flags: format.FlagsDirLog, Empty: emptyDir, Lossy: true,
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
		f = check.Finding{Problem: check.UnreadableRecord, Path: p, Detail: "damaged in too many groups",
			Remedy: "push the file again, or delete it"}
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
