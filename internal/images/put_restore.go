package images

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// restoration holds the extra state that makes a put restore a deleted manifest instead of pushing
// a new one.
type restoration struct {
	by     string                 // the user name to record in tag histories
	pushed time.Time              // Manifest.Pushed before the deletion
	wanted func(now *db.Tag) bool // reports whether to set a tag, given its current state
	// tagPushed holds the time of each tag's last push. An undelete keeps these times, so that the
	// restored tags do not count as newly pushed.
	tagPushed map[string]time.Time
	// requested is true if a user has asked for an undelete. It is false if a push or a pull
	// restores the manifest because it raced with a deletion.
	//
	// A requested undelete gives the manifest's record a new timestamp, as a push does. The record
	// must not be older than the back-references that the undelete adds; put.nextVersion explains
	// why.
	requested bool
}

// listedTime returns the time for the list entry of the deleted tag t, which is restored with the
// manifest d. A copied or returning tag was set after its last push, and ranks by that push.
func (r *restoration) listedTime(t *db.Tag, d digest.Digest) time.Time {
	set := t.SetBefore(d)
	if pushed := r.tagPushed[t.Name]; !pushed.IsZero() && pushed.Before(set) {
		return pushed
	}
	return set
}

// tagger returns the user name that the histories of the request's tags record for this change.
func (p *put) tagger() string {
	if p.restore != nil {
		return p.restore.by
	}
	return p.By
}

// restoreIfDeleted makes sure that the manifest still exists after its tags were set. A deletion
// can miss the new tags if this request has no pin, if the pin has expired, or if the deletion is a
// purge that has stopped waiting for it.
func (p *put) restoreIfDeleted(ctx context.Context, rec *format.Record, changes []tagChange) (*format.Record, error) {
	if len(changes) == 0 || p.outlivedTags {
		return rec, nil
	}
	now, err := p.store.records.Read(ctx, p.key)
	if err != nil {
		return rec, err
	}
	if now == nil || now.State == format.StateLive || now.State == format.StateQuarantined {
		return rec, nil // a quarantined manifest is damaged, not deleted
	}
	if p.pin == nil {
		return rec, p.restoreForTags(ctx, changes)
	}
	// A pinned deletion sees the tags, and must not be undone. A new pin keeps out later ones.
	manifest := db.Object{Repository: p.repository, Digest: p.Digest}
	pin := p.store.db.NewPin(db.PushPin, manifest, p.store.records.Now())
	err = p.restoreUnlessBeingDeleted(ctx, manifest, pin, changes)
	unpin(ctx, pin, false, err)
	return rec, err
}

func (p *put) restoreUnlessBeingDeleted(ctx context.Context, manifest db.Object, pin *db.Pin, changes []tagChange) error {
	if err := p.store.records.AppendAll(ctx, pin.Hold()); err != nil {
		return err
	}
	users, err := p.store.db.Users(ctx, db.Majority, manifest)
	if err != nil {
		return err
	}
	if users.IsPinned(ctx, db.DeletionPin) {
		return nil
	}
	return p.restoreForTags(ctx, changes)
}

// restoreForTags restores the manifest, provided that at least one tag still has the version that
// this request wrote. If that is impossible, it deletes those tags. It does not put their previous
// values back, because that could undo another server's push.
func (p *put) restoreForTags(ctx context.Context, changes []tagChange) error {
	var left []tagChange
	for _, c := range changes {
		t, err := p.store.records.Read(ctx, c.rec.Name)
		if err != nil {
			return err
		}
		if t != nil && t.Timestamp == c.rec.Timestamp {
			left = append(left, c)
		}
	}
	if len(left) == 0 {
		return nil
	}
	back := p.withoutTags()
	_, err := back.runLocked(ctx)
	// The manifest cannot be restored if its blobs or children are gone too, or if another push has
	// taken the quota that the deletion released.
	if errors.As(err, new(*MissingError)) || errors.Is(err, db.ErrDenied) {
		for _, c := range left {
			t := *c.tag
			t.Digest, t.Record = p.Digest, c.rec
			err = errors.Join(err, p.store.untag(ctx, p.repository, &t, db.TagChange{By: p.By}, c.rec.Timestamp.Step(db.StepUntagged)))
		}
		err = errors.Join(err, p.store.db.RemoveIfEmpty(ctx, p.repository))
	}
	return err
}

// withoutTags returns a copy of the request that sets no tags. It is used to restore the manifest
// after a concurrent deletion.
func (p *put) withoutTags() *put {
	request := p.PutManifest
	request.Way = permit.Completion
	request.Tags = nil
	request.IfMatch = nil
	request.IfNoneMatch = nil
	request.IfUnchanged = nil
	return &put{
		PutManifest: request, store: p.store, repository: p.repository, doc: p.doc, key: p.key, client: p.client, absent: p.absent,
		restore: &restoration{by: p.By, pushed: p.store.opt.Now()},
	}
}
