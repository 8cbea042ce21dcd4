package check

import (
	"context"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Overlay lets a package that builds its own format on top of the store take part in the Checker's
// checks. The Overlay is responsible for the records whose names begin with "/", and for the logs
// that list those records. Package driverfs implements Overlay for its files and directories.
type Overlay interface {
	// CheckRecord checks one of the Overlay's records, but not the record's content. The result
	// "done" is true if the record needs no further checks.
	CheckRecord(ctx context.Context, rec *format.Record) (findings []Finding, done bool, err error)
	// Bury writes a tombstone with the timestamp ts over a record whose content was moved to
	// another path. It does nothing if the record has a newer version.
	Bury(ctx context.Context, rec *format.Record, ts format.Timestamp) error
	// Outdated reports whether rec was replaced or deleted, according to the log that lists it,
	// such as its directory's log. The Checker calls it if most replicas of a record are damaged,
	// to learn whether the newest readable version, rec, is safe to restore.
	Outdated(ctx context.Context, rec *format.Record) (bool, error)
	// Unique reports whether the given record name is single-use, which means that it is never
	// written again after the record was deleted.
	Unique(name string) bool
	// SyncLog compares the replicas of the named log, and restores the entries that a group lacks.
	SyncLog(ctx context.Context, name string) ([]Finding, error)
}

// overlay returns the Overlay that is responsible for a record, or nil if there is none.
func (c *Checker) overlay(name string) Overlay {
	if format.Unlisted(name) {
		return nil
	}
	return c.opt.Overlay
}

// CheckRecord checks one stored value that Checker.Slice has listed, if that value is a
// format.Record or an owner log (see format.Owners). It ignores all other kinds, such as chunks and
// lists.
func (c *Checker) CheckRecord(ctx context.Context, s *Copies) ([]Finding, error) {
	switch s.Kind() {
	case format.RecordFile, format.RecordUnlisted, format.RecordOwner:
	default:
		return nil, nil
	}
	if err := c.Throttle(ctx, int(s.Size())); err != nil {
		return nil, err
	}
	if s.Kind() == format.RecordUnlisted && s.hasNoContent() {
		return nil, nil
	}
	n, err := c.name(ctx, s)
	switch {
	// Skip a record that belongs to another namespace or is damaged. Damage is reported when the
	// list that names the record is checked.
	case errors.Is(err, store.ErrForeign), errors.Is(err, format.ErrDamaged):
		return nil, nil
	case err != nil:
		return nil, err
	case s.Kind() == format.RecordOwner:
		return c.checkOwner(ctx, n)
	}
	return c.checkNamed(ctx, n.Path)
}

func (c *Checker) checkNamed(ctx context.Context, name string) (findings []Finding, err error) {
	rec, err := c.groups.ReadRecord(ctx, name)
	if err != nil {
		return nil, err
	}
	if rec == nil || rec.Unknown() {
		return nil, nil
	}
	overlay := c.overlay(name)
	if !rec.Exists() {
		if overlay == nil || !overlay.Unique(name) || !c.Old(rec.Changed()) || c.tombstoneInTrash(name) {
			return nil, nil
		}
		f := Finding{Problem: "leftover tombstone", Path: name, Detail: "its name is never reused", Remedy: RemedyRepair}
		return []Finding{c.Repair(f, func() error {
			return c.store.AddTrash(ctx, format.TrashEntry{Timestamp: c.groups.Clock.Next(), Paths: []string{name}, Tombstone: name})
		})}, nil
	}
	if overlay != nil {
		var done bool
		findings, done, err = overlay.CheckRecord(ctx, rec)
		if err != nil {
			return findings, err
		}
		if done {
			return findings, nil
		}
	}
	// Check that all chunks exist. Even a new record can be checked without waiting for
	// Options.Grace, because a record is written only after its chunks.
	if rec.State == format.StateLive && !c.opt.Incomplete {
		lost, err := c.syncContent(ctx, rec)
		findings = append(findings, lost...)
		if err != nil {
			return findings, err
		}
		if len(lost) > 0 {
			return findings, nil
		}
	}
	// A file needs its owner log at any age, because its send intent names only the upload.
	mayBeChanging := overlay == nil && !c.Old(rec.Changed())
	if rec.Content.Empty() || mayBeChanging {
		return findings, nil
	}
	more, err := c.checkOwned(ctx, rec)
	return append(findings, more...), err
}

// checkOwned compares a record with the owner log (see format.Owners) of its content. It reports
// two problems: the record is missing from that log, or an interrupted move has left two paths that
// refer to the content.
func (c *Checker) checkOwned(ctx context.Context, rec *format.Record) (findings []Finding, err error) {
	o, err := c.store.ReadOwners(ctx, rec.Content.ID)
	if err != nil && !kv.IsDamage(err) {
		return nil, err
	}
	at := slices.Index(o.Paths, rec.Name)
	if at < 0 {
		origin, err := c.origin(ctx, rec)
		if err != nil {
			return nil, err
		}
		if origin == rec.Name {
			return nil, nil
		}
		f := Finding{Problem: "content without owner", Path: rec.Name, Key: format.OwnerKey(rec.Content.ID), Remedy: RemedyRepair}
		return append(findings, c.Repair(f, func() error {
			return c.store.Retry(ctx, "own", rec.Name, func(ts format.Timestamp) error {
				return c.store.Own(ctx, rec.Content.ID, ts, origin, rec.Name)
			})
		})), nil
	}
	if o.Adopted {
		// Blob or manifest records have taken over the content of a file. Several of them may share
		// that content, so this is not an interrupted move.
		return nil, nil
	}
	for _, q := range o.Paths[:at] { // the paths from which the content was moved
		src, err := c.groups.ReadRecord(ctx, q)
		if err != nil {
			return findings, err
		}
		if !src.Exists() || src.Content.ID != rec.Content.ID || !c.Old(max(src.Changed(), rec.Changed())) {
			continue
		}
		f := Finding{Problem: "half-done move", Path: q, Detail: "to " + rec.Name, Remedy: RemedyRepair}
		findings = append(findings, c.Repair(f, func() error {
			now, err := c.groups.ReadRecord(ctx, rec.Name)
			if err != nil {
				return err
			}
			if !now.Exists() || now.Content.ID != rec.Content.ID {
				return nil
			}
			return c.writeTombstone(ctx, src, src.Timestamp.After())
		}))
	}
	return findings, nil
}

// writeTombstone writes a tombstone over a record whose content was moved to another path.
func (c *Checker) writeTombstone(ctx context.Context, rec *format.Record, ts format.Timestamp) error {
	if o := c.overlay(rec.Name); o != nil {
		return o.Bury(ctx, rec, ts)
	}
	err := c.groups.WriteRecord(ctx, &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: rec.Name})
	if err == nil && len(rec.Attrs) > 0 { // a move's source has attributes only if it is an upload, and upload names are never reused
		err = c.store.ExpireTombstone(ctx, rec.Name)
	}
	return err
}

// origin reads the first chunk of rec's content, and returns the name of the record for which that
// chunk was originally written. If the chunk is lost in every group, origin returns rec.Name.
func (c *Checker) origin(ctx context.Context, rec *format.Record) (string, error) {
	var last error
	x := rec.Content.Extents[0]
	key := format.ChunkKey(x.ID, 0)
	for _, g := range c.groups.IDs {
		n, err := store.Identify(ctx, c.groups.Store, g, kv.RecordInfo{ID: c.groups.Store.ID(key), Flags: format.FlagsChunk})
		if err == nil {
			return n.Path, nil
		}
		if !kv.IsLost(err) {
			return "", err
		}
		last = err
	}
	if kv.IsLost(last) {
		return rec.Name, nil // the "scrub" command reports the lost chunk
	}
	return "", last
}

// checkOwner reports an owner log (see format.Owners) as left over if no record refers to the
// content that the log belongs to.
func (c *Checker) checkOwner(ctx context.Context, n store.Name) ([]Finding, error) {
	o, err := c.store.ReadOwners(ctx, n.Content)
	if kv.IsDamage(err) {
		return []Finding{{Problem: "damaged owner record", Key: n.Key, Remedy: "run repair to restore it from another group"}}, nil
	}
	if err != nil {
		return nil, err
	}
	if !c.Old(o.Timestamp) {
		return nil, nil
	}
	for _, p := range o.Paths {
		rec, err := c.groups.ReadRecord(ctx, p)
		if err != nil {
			return nil, err
		}
		if rec.Unknown() || rec.Exists() && rec.Content.ID == n.Content {
			return nil, nil
		}
	}
	if c.inTrash(n.Content) {
		return nil, nil
	}
	f := Finding{Problem: "leftover owner record", Key: n.Key, Detail: "no file refers to its content", Remedy: RemedyRepair}
	return []Finding{c.Repair(f, func() error { return c.groups.RemoveEverywhere(ctx, n.Key) })}, nil
}
