package gc

import (
	"context"
	"fmt"
	"maps"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// condemnUnused prepares the removal of a link or blob, and returns its condemned record. The
// result is nil if the record does not exist, or if isUnused returns false. It fails with
// db.ErrConflict if a push has revived the record.
//
// The last call of isUnused follows the mark. A push adds its back-reference before it reads the
// record, so either that call sees the push, or the push sees the mark and clears it.
func (r *collection) condemnUnused(ctx context.Context, key string, isUnused func(*format.Record) (bool, error)) (*format.Record, error) {
	readIfUnused := func() (*format.Record, error) {
		rec, err := r.records.ReadEverywhere(ctx, key)
		if err != nil {
			return nil, err
		}
		if !rec.Exists() {
			return nil, nil
		}
		unused, err := isUnused(rec)
		if err != nil {
			return nil, err
		}
		if !unused {
			return nil, nil
		}
		return rec, nil
	}
	rec, err := readIfUnused()
	if err != nil {
		return nil, err
	}
	if rec == nil || db.Revivable(rec) {
		return rec, nil
	}
	if err := r.condemn(ctx, rec); err != nil {
		return nil, err
	}
	rec, err = readIfUnused()
	if err != nil {
		return nil, err
	}
	if rec == nil || db.Revivable(rec) {
		return rec, nil
	}
	return nil, db.ErrConflict
}

// condemn marks an unused record for deletion.
func (r *collection) condemn(ctx context.Context, rec *format.Record) error {
	if r.mode == scheduled { // Such a run can last for hours after it has verified the groups.
		if err := r.records.CheckHealthy(ctx); err != nil {
			return err
		}
	}
	_, err := r.db.SetState(ctx, rec, format.StateCondemned, db.StepCondemned)
	return err
}

// replaceWithTombstone is the last step of a removal in every mode. It first moves the record's
// content to the trash, because a crash would otherwise leak that content. It fails with
// kv.ErrStale unless every group still has the version rec.
func (r *collection) replaceWithTombstone(ctx context.Context, rec, tombstone *format.Record) error {
	if err := r.db.DiscardContent(ctx, rec); err != nil {
		return err
	}
	return r.records.Remove(ctx, tombstone, rec)
}

// remove removes a record after its review, unless a group has become degraded during the run.
func (r *collection) remove(ctx context.Context, rec *format.Record) error {
	if err := r.records.CheckHealthy(ctx); err != nil {
		return err
	}
	return r.replaceWithTombstone(ctx, rec, db.Tombstone(rec, r.records.Now()))
}

// erase replaces a record with a tombstone that is marked as purged. Unless the mode uses the
// trash, it destroys the content at once.
func (p *purge) erase(ctx context.Context, rec, tombstone *format.Record) error {
	gone := purgedBy(tombstone, p.gate.Actor().Name)
	if err := p.images.ListPurge(ctx, gone); err != nil {
		return err
	}
	if err := p.replaceWithTombstone(ctx, rec, gone); err != nil {
		return err
	}
	if rec.Content.Empty() || p.mode.usesTrash() {
		return nil
	}
	isShared, err := p.records.Destroy(ctx, rec.Content, rec.Name)
	if err == nil && isShared {
		err = fmt.Errorf("an unfinished upload still uses content of %s: cancel the upload or try again later", rec.Name)
	}
	return err
}

// purgedBy returns a copy of a tombstone that no undelete reverses.
func purgedBy(tombstone *format.Record, actor string) *format.Record {
	attrs := make(map[string][]byte)
	maps.Copy(attrs, tombstone.Attrs)
	attrs[db.AttrPurged] = []byte(actor)
	return &format.Record{State: format.StateTombstone, Timestamp: tombstone.Timestamp, Mtime: tombstone.Mtime, Name: tombstone.Name, Attrs: attrs}
}
