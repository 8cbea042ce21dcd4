package gc

import (
	"context"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ErrPushInProgress means that a push may be about to refer to the target of a purge.
var ErrPushInProgress = errors.New("a push or undelete that needs a blob may be in progress")

// condemnAndErase permanently removes a record from all groups, unless it is referenced. It calls
// find to check for references both before and after it condemns the record. If find reports a
// reference, the record stays, and that reference is returned as user.
func (p *purge) condemnAndErase(ctx context.Context, key string, find func() (db.Uses, error)) (user string, err error) {
	unused := func() (bool, error) {
		u, err := find()
		user = u.Current
		if err == nil && user == "" && u.Pending != "" {
			err = fmt.Errorf("%s: %w (announced by %s); try again later", key, ErrPushInProgress, userName(u.Pending))
		}
		return err == nil && user == "", err
	}
	err = p.db.Retry(ctx, "purge "+key, func(format.Timestamp) error {
		rec, err := p.records.ReadEverywhere(ctx, key)
		if err != nil || rec == nil || rec.State == format.StateTombstone {
			return err
		}
		if ok, err := unused(); err != nil || !ok {
			return err
		}
		if rec.State != format.StateCondemned {
			if rec, err = p.db.SetState(ctx, rec, format.StateCondemned, db.StepCondemned); err != nil {
				return err
			}
		}
		if ok, err := unused(); err != nil || !ok {
			// Leave the record marked for deletion. The push that now refers to it will clear the
			// mark.
			return err
		}
		return p.erase(ctx, key, func(now *format.Record) bool { return now.Timestamp == rec.Timestamp })
	})
	return user, err
}

// condemn marks an unused record for deletion.
func (r *collection) condemn(ctx context.Context, rec *format.Record) error {
	if err := r.records.CheckHealthy(ctx); err != nil {
		return err
	}
	_, err := r.db.SetState(ctx, rec, format.StateCondemned, db.StepCondemned)
	return err
}

// remove replaces the record rec with an empty tombstone. It fails with kv.ErrStale if a concurrent
// request has changed or revived the record.
func (r *collection) remove(ctx context.Context, rec *format.Record) error {
	if err := r.records.CheckHealthy(ctx); err != nil {
		return err
	}
	return r.records.Remove(ctx, db.Tombstone(rec, r.records.Now()), rec)
}

// erase replaces a record with a tombstone in all groups, and removes its content. It first rereads
// the record, and fails with db.ErrConflict unless the record exists and is(rec) returns true.
func (p *purge) erase(ctx context.Context, key string, is func(rec *format.Record) bool) error {
	rec, err := p.records.ReadEverywhere(ctx, key)
	if err != nil {
		return err
	}
	if rec == nil || !is(rec) {
		return db.ErrConflict
	}
	gone := db.Tombstone(rec, p.records.Now())
	if gone.Attrs == nil {
		gone.Attrs = make(map[string][]byte)
	}
	gone.Attrs[db.AttrPurged] = []byte(p.request.By)
	if err := p.images.ListPurge(ctx, gone); err != nil {
		return err
	}
	// Add the content to the trash before removing the record. In the opposite order, a crash
	// between the two steps would leak the content.
	if !rec.Content.Empty() {
		if err := p.records.Discard(ctx, rec.Content, rec.Name); err != nil {
			return err
		}
	}
	if err := p.records.Remove(ctx, gone, rec); err != nil {
		return err
	}
	if rec.Content.Empty() || p.gentle {
		return nil
	}
	left, err := p.records.Destroy(ctx, rec.Content, rec.Name)
	if err == nil && left {
		err = fmt.Errorf("an unfinished upload still uses content of %s: cancel the upload or try again later", key)
	}
	return err
}
