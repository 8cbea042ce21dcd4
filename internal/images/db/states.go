package db

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Restorable reports whether a manifest is deleted and still has its content.
func Restorable(rec *format.Record) bool { return rec != nil && rec.State == format.StateDeleted }

// RestorableUntil returns the time until which a deleted manifest can be restored
// at least.
func (db *DB) RestorableUntil(rec *format.Record) time.Time {
	return rec.Mtime.Time().Add(db.opt.Grace)
}

// A change of state adds an offset to the timestamp of the version. Any other version that
// is newer wins over all of them, in each group and in every repair, even if both reached
// different groups.
//
// What means something else has another offset: a late write with the same one would replace
// it.
const (
	// 1 is a quarantined version: see package store.
	StepDeleting  = 2
	StepUntagged  = 2 // a tag was deleted, but not with its manifest
	StepCondemned = 3
	StepDeleted   = 4
	StepRemoved   = 5
	StepPurged    = 6 // already removed when it was purged
)

// Superseded reports whether a user that announced itself at ts is removed for
// good. r is its record; anything still being written with ts loses to it. Clocks
// cannot decide this: a slow one may announce something after it was deleted.
func Superseded(r *format.Record, ts format.Timestamp) bool {
	return r != nil && !Visible(r) && r.Timestamp > ts
}

// Visible reports whether something exists. A manifest does until its deletion is complete:
// the deletion may still be refused, or never go on.
func Visible(r *format.Record) bool {
	return r != nil && (r.State == format.StateFile || r.State == format.StateDeleting)
}

// Revivable reports whether a blob or a link is marked for deletion but still
// complete.
func Revivable(r *format.Record) bool { return r != nil && r.State == format.StateCondemned }

// Unreadable reports whether no group has all of a record's content.
func Unreadable(r *format.Record) bool {
	return r != nil && r.State == format.StateQuarantined && !r.Unknown()
}

// NeedsRefresh reports whether a manifest must be written again when it is pushed again.
// Otherwise, a retention rule might remove it before the index or tag that needs it arrives.
func (db *DB) NeedsRefresh(r *format.Record) bool {
	return r.Mtime.Time().Add(db.opt.Renewal).Before(db.opt.Now())
}

// Link gives a repository a blob, whose link was read as old after the repository was
// announced. Whoever joins must read the blob after that. by is the user; "" if unknown.
func (db *DB) Link(ctx context.Context, repository string, d digest.Digest, old *format.Record, by string) (*format.Record, error) {
	if Visible(old) {
		return old, nil
	}
	linked := db.nextLink(repository, d, old, by)
	return linked, db.records.Write(ctx, linked)
}

// link returns the version of a link that follows old, which is not alive.
func (db *DB) nextLink(repository string, d digest.Digest, old *format.Record, by string) *format.Record {
	ts := db.records.Now()
	linked := &format.Record{State: format.StateFile, Timestamp: ts, Mtime: ts, Name: LinkKey(repository, d)}
	switch {
	case Revivable(old):
		linked.Attrs = old.Attrs
	case by != "":
		linked.Attrs = map[string][]byte{attrBy: []byte(by)}
	}
	return linked
}

// KeepBlob returns the present record of a blob, which was read as old. It revives one that
// is marked for deletion: of that and a removal at the same moment, one fails.
func (db *DB) KeepBlob(ctx context.Context, old *format.Record) (*format.Record, error) {
	for range maxAttempts {
		if !Revivable(old) {
			return old, nil
		}
		revived := *old
		revived.State, revived.Timestamp = format.StateFile, old.Timestamp.Next()
		err := db.records.Revive(ctx, &revived, old)
		if err == nil {
			return &revived, nil
		}
		if !errors.Is(err, replica.ErrStale) {
			return nil, err
		}
		if old, err = db.records.Read(ctx, old.Name); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s: %w", old.Name, ErrConflict)
}

// StoreBlob is KeepBlob for a push, which has the content. Of several pushes at the same
// moment the last one counts. The content of the others is not needed, which garbage
// collection finds out: see package store.
func (db *DB) StoreBlob(ctx context.Context, d digest.Digest, old *format.Record, content format.Content, inline []byte) (*format.Record, error) {
	rec, isNew, err := db.blobVersion(ctx, d, old, content, inline)
	if err != nil || !isNew {
		return rec, err
	}
	return rec, db.records.Write(ctx, rec)
}

// StoreAndLink is StoreBlob and Link in one step. The records were read as oldBlob and oldLink.
func (db *DB) StoreAndLink(ctx context.Context, repository string, d digest.Digest, oldBlob, oldLink *format.Record, content format.Content, inline []byte, by string) (blob, link *format.Record, err error) {
	blob, isNew, err := db.blobVersion(ctx, d, oldBlob, content, inline)
	if err != nil {
		return nil, nil, err
	}
	var changed []*format.Record
	if isNew {
		changed = append(changed, blob)
	}
	if link = oldLink; !Visible(link) {
		link = db.nextLink(repository, d, oldLink, by)
		changed = append(changed, link)
	}
	return blob, link, db.records.WriteAll(ctx, changed)
}

// blobVersion returns the record that a pushed blob is to have, and whether it still has to be written.
func (db *DB) blobVersion(ctx context.Context, d digest.Digest, old *format.Record, content format.Content, inline []byte) (rec *format.Record, isNew bool, err error) {
	if old, err = db.KeepBlob(ctx, old); err != nil || Visible(old) {
		return old, false, err
	}
	if err := db.DiscardContent(ctx, old); err != nil {
		return nil, false, err
	}
	ts := db.records.Now()
	return &format.Record{State: format.StateFile, Timestamp: ts, Mtime: ts, Name: BlobKey(d), Content: content, Inline: inline}, true, nil
}

// DiscardContent must precede a write that replaces a record by one with other content,
// which no record would refer to. If that write fails, the old record still needs it, and
// it stays.
func (db *DB) DiscardContent(ctx context.Context, old *format.Record) error {
	if old == nil || old.Content.Empty() {
		return nil
	}
	return db.records.Discard(ctx, old.Content, old.Name)
}

// SetState changes the state of a version, unless a newer one is there. Mtime is the time
// of the change.
func (db *DB) SetState(ctx context.Context, old *format.Record, state format.State, offset format.Timestamp) (*format.Record, error) {
	next := *old
	next.State, next.Timestamp, next.Mtime = state, old.Timestamp.Step(offset), db.records.Now()
	return &next, db.records.Write(ctx, &next)
}
