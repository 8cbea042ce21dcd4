package db

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Restorable reports whether a manifest is deleted but still has its content, so that it can be
// undeleted.
func Restorable(rec *format.Record) bool { return rec != nil && rec.State == format.StateDeleted }

// RestorableUntil returns the time until which a deleted manifest is guaranteed to be restorable.
func (db *DB) RestorableUntil(rec *format.Record) time.Time {
	return rec.Mtime.Time().Add(db.opt.Grace)
}

// When the state of a record changes, for example to deleted, the write does not take its timestamp
// from the clock. It adds one of these offsets to the timestamp of the version that it changes. Any
// newer version, such as a concurrent push, therefore wins over all state changes of an older
// version. This is true in each group and in every repair, even if the two writes reached different
// groups.
//
// Each state of a record needs its own offset. Otherwise, a delayed write of an earlier state would
// have the same timestamp as the current state, and would replace it.
const (
	// Offset 1 is reserved for package store, which uses it to quarantine a damaged version.
	StepDeleting  = 2
	StepUntagged  = 2 // the deletion of a tag on its own, rather than together with its manifest
	StepCondemned = 3
	StepDeleted   = 4
	StepRemoved   = 5
	StepPurged    = 6 // marks an existing tombstone as purged
)

// Superseded reports whether a back-reference with the timestamp ts is permanently obsolete. r is
// the record that the back-reference names, such as the manifest that refers to a layer. The
// back-reference is obsolete if r was deleted with a timestamp newer than ts. The push that added
// the back-reference writes r with the same timestamp ts, so that write loses to the deletion even
// if it is still in flight.
//
// The test compares timestamps rather than wall-clock times, because a registry with a slow clock
// may add such a back-reference after the deletion has happened.
func Superseded(r *format.Record, ts format.Timestamp) bool {
	return r != nil && !Visible(r) && r.Timestamp > ts
}

// Visible reports whether a record exists for clients. A manifest is visible until its deletion is
// complete, because the deletion may still be refused or abandoned.
func Visible(r *format.Record) bool {
	return r != nil && (r.State == format.StateLive || r.State == format.StateDeleting)
}

// Revivable reports whether a blob or link is condemned: it is marked for deletion but intact, so a
// push can revive it.
func Revivable(r *format.Record) bool { return r != nil && r.State == format.StateCondemned }

// Unreadable reports whether a record's content is unreadable because none of the groups has a
// complete copy.
func Unreadable(r *format.Record) bool {
	return r != nil && r.State == format.StateQuarantined && !r.Unknown()
}

// NeedsRefresh reports whether a repeated push of a manifest must rewrite the manifest's record to
// reset its age. Without the rewrite, a retention rule might remove the manifest before the index
// or tag that needs it arrives.
func (db *DB) NeedsRefresh(r *format.Record) bool {
	return r.Mtime.Time().Add(db.opt.Renewal).Before(db.opt.Now())
}

// Link makes a blob readable in a repository by writing a link record, and returns that record.
// oldLink is the repository's current link record, or nil. The caller must first call Announce, and
// must read oldLink and the blob's record only afterwards.
func (db *DB) Link(ctx context.Context, repository string, d digest.Digest, oldLink *format.Record, actor string) (*format.Record, error) {
	if Visible(oldLink) {
		return oldLink, nil
	}
	linked := db.nextLink(repository, d, oldLink, actor)
	return linked, db.records.Write(ctx, linked)
}

// nextLink returns a new record that links the blob d to a repository. It replaces oldLink, which
// must be nil, deleted, or marked for deletion. A link that was only marked keeps its attributes.
func (db *DB) nextLink(repository string, d digest.Digest, oldLink *format.Record, actor string) *format.Record {
	linked := NewLink(repository, d, db.records.Now(), actor)
	if Revivable(oldLink) {
		linked.Attrs = oldLink.Attrs
	}
	return linked
}

// NewLink returns the record that links a blob to a repository. The actor is "" if it is unknown.
func NewLink(repository string, d digest.Digest, ts format.Timestamp, actor string) *format.Record {
	linked := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: LinkKey(repository, d)}
	if actor != "" {
		linked.Attrs = map[string][]byte{attrBy: []byte(actor)}
	}
	return linked
}

// KeepBlob returns the current record of a blob, starting from lastRead, the record that the caller
// has read. If the blob is marked for deletion, KeepBlob revives it by clearing the mark. A revival
// and a concurrent removal by garbage collection cannot both succeed.
func (db *DB) KeepBlob(ctx context.Context, lastRead *format.Record) (*format.Record, error) {
	for range maxAttempts {
		if !Revivable(lastRead) {
			return lastRead, nil
		}
		revived := *lastRead
		revived.State, revived.Timestamp = format.StateLive, lastRead.Timestamp.Next()
		err := db.records.Revive(ctx, &revived, lastRead)
		if err == nil {
			return &revived, nil
		}
		if !errors.Is(err, kv.ErrStale) {
			return nil, err
		}
		if lastRead, err = db.records.Read(ctx, lastRead.Name); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s: %w", lastRead.Name, ErrConflict)
}

// StoreBlob returns the current record of a blob. It revives a blob that is marked for deletion,
// and writes a new record with the given content if the blob does not exist or is evicted. old is
// the record that the caller has read. Of several concurrent pushes, the last writer wins, and
// garbage collection removes the content of the others.
func (db *DB) StoreBlob(ctx context.Context, d digest.Digest, old *format.Record, content format.Content, inline []byte) (*format.Record, error) {
	rec, isNew, err := db.blobVersion(ctx, d, old, content, inline)
	if err != nil || !isNew {
		return rec, err
	}
	return rec, db.records.Write(ctx, rec)
}

// StoreAndLink stores a blob, as StoreBlob does, and makes it readable in a repository, as Link
// does. It writes both records with one request. oldBlob and oldLink are the records that the
// caller has read.
func (db *DB) StoreAndLink(
	ctx context.Context, repository string, d digest.Digest, oldBlob, oldLink *format.Record, content format.Content, inline []byte, actor string,
) (blob, link *format.Record, err error) {
	blob, isNew, err := db.blobVersion(ctx, d, oldBlob, content, inline)
	if err != nil {
		return nil, nil, err
	}
	var changed []*format.Record
	if isNew {
		changed = append(changed, blob)
	}
	link = oldLink
	if !Visible(link) {
		link = db.nextLink(repository, d, oldLink, actor)
		changed = append(changed, link)
	}
	return blob, link, db.records.WriteAll(ctx, changed)
}

// blobVersion returns the record for a pushed blob, and whether it still has to be written. If the
// existing blob is evicted, the new record stores the pushed bytes on the disk, because the blob's
// object in the bucket may be damaged.
func (db *DB) blobVersion(
	ctx context.Context, d digest.Digest, old *format.Record, content format.Content, inline []byte,
) (rec *format.Record, isNew bool, err error) {
	if old, err = db.KeepBlob(ctx, old); err != nil || Visible(old) && old.Evicted == nil {
		return old, false, err
	}
	if err := db.DiscardContent(ctx, old); err != nil {
		return nil, false, err
	}
	ts := db.records.Now()
	return &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: BlobKey(d), Content: content, Inline: inline}, true, nil
}

// DiscardContent moves the content of an old record to the trash. It must be called before that
// record is replaced by a record with other content, or the old content would leak. If the
// replacing write fails, the content is kept, because the old record still refers to it.
func (db *DB) DiscardContent(ctx context.Context, old *format.Record) error {
	if old == nil || old.Content.Empty() {
		return nil
	}
	return db.records.Discard(ctx, old.Content, old.Name)
}

// SetState writes a copy of the record old with a new state, as WithState builds it, and returns
// that copy. The write has no effect if a newer version of the record exists.
func (db *DB) SetState(ctx context.Context, old *format.Record, state format.State, offset format.Timestamp) (*format.Record, error) {
	next := db.WithState(old, state, offset)
	return next, db.records.Write(ctx, next)
}

// WithState returns a copy of the record old with the given state, without writing it. The copy's
// Mtime is the current time. Its timestamp is only just above that of the version that it changes,
// so the state change overrides that version but loses to any newer version, such as a concurrent
// push. offset is a constant such as StepDeleted, and orders the state changes of one version.
func (db *DB) WithState(old *format.Record, state format.State, offset format.Timestamp) *format.Record {
	next := *old
	next.State = state
	next.Timestamp = old.Timestamp.Step(offset)
	next.Mtime = db.records.Now()
	return &next
}
