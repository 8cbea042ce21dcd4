package db

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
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

// These constants are timestamp offsets for state changes, such as a deletion. A state change does
// not take its timestamp from the clock, but adds its offset to the timestamp of the version that
// it changes. Any newer version, such as a concurrent push, therefore wins over the state change.
// This holds even if the two writes reach different groups, and meet only during a repair.
//
// The states that a record passes through need increasing offsets. If two of them had the same
// offset, a delayed write of the earlier state could replace the later state.
const (
	// Offset 1 is reserved for package store, which uses it to quarantine a damaged version.
	StepDeleting  = 2
	StepUntagged  = 2 // the deletion of a tag on its own, rather than together with its manifest
	StepCondemned = 3
	StepDeleted   = 4
	StepRemoved   = 5
	StepPurged    = 6 // marks an existing tombstone as purged
)

// Superseded reports whether the record r was deleted with a timestamp newer than ts.
//
// Callers use it to recognize an obsolete back-reference. For example, a push adds a back-reference
// from a layer to a manifest, and then writes the manifest, both with the timestamp ts. If the
// manifest's record r is superseded, that write loses to the deletion even if it is still in
// flight. The back-reference is therefore permanently obsolete.
//
// The comparison uses r.Timestamp rather than the time of the deletion (r.Mtime). If a registry's
// clock is slow, a push that follows the deletion can have a ts below r.Mtime, and still win.
func Superseded(r *format.Record, ts format.Timestamp) bool {
	return r != nil && !Visible(r) && r.Timestamp > ts
}

// Visible reports whether a record exists for clients. A manifest is visible until its deletion is
// complete, because the deletion may still be refused or abandoned.
func Visible(r *format.Record) bool {
	return r != nil && (r.State == format.StateLive || r.State == format.StateDeleting)
}

// Revivable reports whether a blob or link is condemned. It is then intact, so a push can revive
// it.
func Revivable(r *format.Record) bool { return r != nil && r.State == format.StateCondemned }

// Unreadable reports whether a record's content is unreadable because none of the groups has a
// complete copy.
func Unreadable(r *format.Record) bool {
	return r != nil && r.State == format.StateQuarantined && !r.Unknown()
}

// Damaged reports whether a record or its content cannot be read. Clients see such a record as
// missing, but it may exist, and so keeps whatever it may refer to.
func Damaged(r *format.Record) bool { return r.Unknown() || Unreadable(r) }

// NeedsRefresh reports whether a manifest's record is older than Options.Renewal. If so, pushing
// the manifest again must rewrite the record to reset its age. Without the rewrite, a retention
// rule could remove the manifest before the client has pushed the index or tag that refers to it.
func (db *DB) NeedsRefresh(r *format.Record) bool {
	return r.Mtime.Time().Add(db.opt.Renewal).Before(db.opt.Now())
}

// Link makes a blob readable in a repository by writing a link record, and returns that record.
// oldLink is the repository's current link record, or nil. The caller must first call Announce, and
// must read oldLink and the blob's record only afterwards. Link also confirms the blob's claim,
// which may be nil.
func (db *DB) Link(ctx context.Context, repository string, d digest.Digest, oldLink *format.Record, claim *Claim, actor string) (*format.Record, error) {
	linked := db.nextLink(repository, d, oldLink, actor)
	if linked == oldLink {
		return oldLink, db.records.WriteSteps(ctx, claim.LinkConfirmation(oldLink))
	}
	return linked, db.records.WriteSteps(ctx, store.Step{Records: []*format.Record{linked}}, claim.LinkConfirmation(linked))
}

// nextLink returns the record that links the blob d to a repository, in place of oldLink, which may
// be nil. A link that exists keeps its attributes, and its Mtime unless it is marked for deletion.
//
// Even an intact link gets a new timestamp, unless its own is from the future. Otherwise, the
// request's back-reference would be newer than the link's deletion, like a push in progress.
func (db *DB) nextLink(repository string, d digest.Digest, oldLink *format.Record, actor string) *format.Record {
	linked := NewLink(repository, d, db.records.Now(), actor)
	if Visible(oldLink) && oldLink.Timestamp > linked.Timestamp {
		return oldLink
	}
	if Visible(oldLink) || Revivable(oldLink) {
		linked.Attrs = oldLink.Attrs
	}
	if Visible(oldLink) {
		linked.Mtime = oldLink.Mtime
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

// StoreBlob makes sure that a pushed blob exists, and returns its record. old is the blob's record
// as the caller has read it, or nil.
//
// If the blob is marked for deletion, StoreBlob revives it. If the blob is missing or evicted,
// StoreBlob writes a new record with the given content. If several pushes write a record
// concurrently, the last writer wins, and garbage collection removes the content of the others.
func (db *DB) StoreBlob(ctx context.Context, d digest.Digest, old *format.Record, content format.Content, inline []byte) (*format.Record, error) {
	rec, isNew, err := db.blobVersion(ctx, d, old, content, inline)
	if err != nil {
		return rec, err
	}
	if !isNew {
		return rec, nil
	}
	return rec, db.records.Write(ctx, rec)
}

// StoreAndLink stores a blob, as StoreBlob does, and makes it readable in a repository, as Link
// does. It writes both records with one request. oldBlob and oldLink are the records that the
// caller has read. It returns the blob's record.
func (db *DB) StoreAndLink(
	ctx context.Context, repository string, d digest.Digest, oldBlob, oldLink *format.Record, content format.Content, inline []byte, claim *Claim, actor string,
) (*format.Record, error) {
	blob, isNew, err := db.blobVersion(ctx, d, oldBlob, content, inline)
	if err != nil {
		return nil, err
	}
	var changed []*format.Record
	if isNew {
		changed = append(changed, blob)
	}
	link := db.nextLink(repository, d, oldLink, actor)
	if link != oldLink {
		changed = append(changed, link)
	}
	return blob, db.records.WriteSteps(ctx, store.Step{Records: changed}, claim.LinkConfirmation(link))
}

// blobVersion returns the record for a pushed blob, and whether it still has to be written. It
// reuses an existing blob unless that blob is evicted. The copy of an evicted blob in the bucket
// may be damaged, so such a blob gets a new record, which keeps the pushed bytes on the disk.
func (db *DB) blobVersion(
	ctx context.Context, d digest.Digest, old *format.Record, content format.Content, inline []byte,
) (rec *format.Record, isNew bool, err error) {
	old, err = db.KeepBlob(ctx, old)
	if err != nil {
		return old, false, err
	}
	if Visible(old) && old.Evicted == nil {
		return old, false, nil
	}
	if err := db.DiscardContent(ctx, old); err != nil {
		return nil, false, err
	}
	ts := db.records.Now()
	return &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: BlobKey(d), Content: content, Inline: inline}, true, nil
}

// DiscardContent moves the content of an old record to the trash. Call it before replacing that
// record with one that has other content, or the old content would leak. This is safe even if the
// replacement then fails, because the trash never erases content that a record still refers to.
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
// Mtime is the current time.
//
// The copy's timestamp is that of the old version plus offset, a small constant such as
// StepDeleted. The state change therefore overrides the old version, but loses to any newer
// version, such as a concurrent push.
func (db *DB) WithState(old *format.Record, state format.State, offset format.Timestamp) *format.Record {
	next := *old
	next.State = state
	next.Timestamp = old.Timestamp.Step(offset)
	next.Mtime = db.records.Now()
	return &next
}
