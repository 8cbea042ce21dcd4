package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxPinPause is the last of the doubling pauses with which a request waits for a pin. The request
// thus gives up after two seconds.
const maxPinPause = 1024 * time.Millisecond

// pinMode says how a deletion treats pins.
type pinMode int

const (
	usePins pinMode = iota
	// ignorePins neither waits for a push nor takes a pin. A push that saw a pin would trust the
	// deletion to have seen its tags, and would not restore the manifest for them.
	ignorePins
)

// awaitRelease calls isPinned until it returns false, and reports whether that happened in time.
func awaitRelease(ctx context.Context, isPinned func(context.Context) (bool, error)) (bool, error) {
	for pause := time.Millisecond; ; pause *= 2 {
		pinned, err := isPinned(ctx)
		if err != nil {
			return false, err
		}
		if !pinned || pause > maxPinPause {
			return !pinned, nil
		}
		if err := sleep.For(ctx, pause); err != nil {
			return false, err
		}
		ctx = kv.AsOf(ctx, time.Now()) // in a cluster, the previous read barrier may hide the release
	}
}

// unpin releases the pin, if any, of a request that has ended with err. hasWritten says whether the
// request has begun to change a manifest or a tag. The storage may still execute such a write after
// it has failed, so the pin then stays until it expires.
func unpin(ctx context.Context, pin *db.Pin, hasWritten bool, err error) {
	switch {
	case pin == nil:
	case err == nil, isRefusal(err):
		pin.Release(ctx)
	case !hasWritten:
		pin.ReleaseLater()
	}
}

// isRefusal reports whether err leaves no write in flight.
func isRefusal(err error) bool {
	refusals := []error{
		db.ErrConflict, kv.ErrStale, kv.ErrNoSpace, context.Canceled, ErrDenied, ErrPrecondition, ErrManifestInvalid, ErrBeingDeleted,
	}
	isCause := func(refusal error) bool { return errors.Is(err, refusal) }
	return slices.ContainsFunc(refusals, isCause) || errors.As(err, new(*MissingError)) || errors.As(err, new(*InUseError))
}

// needsPin reports whether the request pins its manifest. An image without tags needs no pin,
// because the request changes only one record. Nor do the requests that a pull can cause, which
// must never wait: those of the cache, and those that restore a manifest for its tag.
func (p *put) needsPin() bool {
	isRepair := p.restore != nil && !p.restore.requested
	return !isRepair && p.Origin == "" && (len(p.Tags) > 0 || len(p.doc.Manifests) > 0)
}

// isMarked reports whether a deletion has marked a manifest. The mark outlives a refused deletion.
func isMarked(rec *format.Record) bool { return rec != nil && rec.State == format.StateDeleting }

// awaitDeletions waits until no deletion holds a pin on a child of the pushed index, and then
// returns the child's record. The index is already announced, so any later deletion is refused.
func (p *put) awaitDeletions(ctx context.Context, child digest.Digest) (*format.Record, error) {
	released, err := awaitRelease(ctx, func(ctx context.Context) (bool, error) {
		users, err := p.store.db.Users(ctx, db.Majority, db.Object{Repository: p.repository, Digest: child})
		return users.IsPinned(ctx, db.DeletionPin), err
	})
	if err != nil {
		return nil, err
	}
	rec, err := p.store.records.Read(ctx, db.ManifestKey(p.repository, child))
	if err != nil {
		return nil, err
	}
	if !released && isMarked(rec) {
		return nil, fmt.Errorf("%s %w: push it again, or try again later; an interrupted deletion expires after %.0f minutes",
			child, ErrBeingDeleted, db.PendingUseTimeout.Minutes())
	}
	return rec, p.store.db.CheckRunning(ctx, p.pin.Timestamp()) // The caller may clear the child's mark.
}

// awaitPushes waits until no push holds a pin on a manifest, and returns the tags in its
// back-references. It fails with *InUseError if a pin stays, or if an index refers to the manifest.
func (s *Store) awaitPushes(ctx context.Context, o db.Object, pins pinMode) (tags []string, err error) {
	released, err := awaitRelease(ctx, func(ctx context.Context) (bool, error) {
		users, err := s.db.Users(ctx, db.Majority, o)
		if err != nil {
			return false, err
		}
		u, err := users.Uses(ctx, nil)
		if err != nil {
			return false, err
		}
		if user := cmp.Or(u.Current, u.Pending); user != "" {
			return false, &InUseError{Digest: o.Digest, User: user, Pending: u.Current == ""}
		}
		tags = users.Names(db.TagUser)
		return pins == usePins && users.IsPinned(ctx, db.PushPin), nil
	})
	if err == nil && !released {
		err = &InUseError{Digest: o.Digest, User: UnfinishedPush, Pending: true}
	}
	return tags, err
}
