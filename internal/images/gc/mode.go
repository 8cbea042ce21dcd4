package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A mode is the reason for a removal. No mode removes an object that a push in progress or an
// existing user needs (db.User.Keeps). The modes differ in what they keep for an undelete, and in
// whether running downloads can finish. Only a purge erases a deleted image that is running.
type mode int

const (
	// scheduled executes the reviews that are due. It alone waits for grace periods.
	scheduled mode = iota
	// immediate keeps a deleted image only if it is running, if it was deleted during the run, or
	// if a retention rule deleted it. Users need time to notice an automatic deletion.
	immediate
	// immediateWithExpired also removes the images that retention rules deleted.
	immediateWithExpired
	// freeingQuota is like immediateWithExpired, but keeps what other repositories can restore.
	freeingQuota
	// purging keeps nothing for an undelete, because the operator has named the blob.
	purging
	// purgingImage is like purging, but keeps what the other deleted images need.
	purgingImage
	// evicting keeps everything that a client has pushed, because upstream cannot provide it again.
	evicting
	// evictingNow is like evicting, but skips the trash.
	evictingNow
)

// isImmediate reports whether the mode executes reviews before they are due (see collectNow).
func (m mode) isImmediate() bool {
	return m == immediate || m == immediateWithExpired || m == freeingQuota
}

func (m mode) evicts() bool { return m == evicting || m == evictingNow }

func (m mode) usesTrash() bool { return m == scheduled || m == freeingQuota || m == evicting }

func (m mode) mayErase(manifest *format.Record) bool { return !m.evicts() || db.WasMirrored(manifest) }

// keeps reports whether a user keeps a link or blob in the collection's mode.
func (r *collection) keeps(ctx context.Context, o db.Object, user db.User) (bool, error) {
	switch {
	case !user.IsDeleted():
		return user.Keeps(), nil
	case r.mode == purgingImage && user.Kind == db.LinkUser:
		u, err := r.findUses(ctx, db.Object{Repository: user.Name, Digest: o.Digest})
		return u.isKeeperDeleted, err
	case r.mode == purgingImage:
		return true, nil
	case user.Kind == db.LinkUser:
		keepsDeletedLinks := r.mode.evicts() || r.mode == freeingQuota
		return keepsDeletedLinks && r.db.RestorableUntil(user.Record).After(r.now), nil
	case !r.mode.mayErase(user.Record):
		return true, nil
	}
	return r.spared(ctx, o.Repository, digest.Digest(user.Name), user.Record)
}

// withinGrace reports whether the mode must still wait for a grace period that began at ts.
func (r *collection) withinGrace(ts format.Timestamp) bool {
	return r.mode == scheduled && ts.Time().Add(r.opt.Grace).After(r.now)
}

// mayArrive reports whether a push that added a back-reference at the given time may still be in
// progress. A push first adds the back-reference, and only later writes the record that holds the
// reference.
func (r *collection) mayArrive(announced format.Timestamp) bool {
	if r.mode.isImmediate() {
		return announced.Time().Add(min(db.PendingUseTimeout, r.opt.Grace)).After(r.now)
	}
	return r.db.MayArrive(announced)
}

// staysRestorable reports whether a deleted manifest must remain restorable.
func (r *collection) staysRestorable(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	if rec.State != format.StateTombstone && r.withinGrace(rec.Mtime) {
		return true, nil
	}
	return r.spared(ctx, repository, d, rec)
}

// spared reports whether a deleted manifest must stay restorable, whatever the mode's waiting
// periods.
func (r *collection) spared(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	if r.deletedMeanwhile(rec) {
		return true, nil
	}
	if r.mode == purging || !db.Restorable(rec) {
		return false, nil
	}
	runs, err := r.gate.SparesDeleted(ctx, repository, d, rec)
	if err != nil {
		return false, err
	}
	if runs {
		return true, nil
	}
	if r.mode != immediate || !r.db.RestorableUntil(rec).After(r.now) {
		return false, nil
	}
	if db.Expired(rec) {
		return true, nil
	}
	// Records from earlier releases lack the mark that db.Expired looks for. For these records,
	// check whether the history of the manifest's tags names a retention rule as the deleter.
	by, _, err := r.images.DeletedBy(ctx, repository, d, rec)
	return db.IsRuleActor(by), err
}

// deletedMeanwhile reports whether another request has deleted the manifest rec, or has begun to
// delete it, after this run started its immediate collection (collectNow), or after r.before.
func (r *collection) deletedMeanwhile(rec *format.Record) bool {
	isLater := rec.Mtime > r.start || (!r.before.IsZero() && rec.Mtime.Time().After(r.before))
	if !r.mode.isImmediate() || !isLater || r.removedManifests[rec.Name] {
		return false
	}
	return rec.State == format.StateDeleted || rec.State == format.StateDeleting
}

// sparedTag reports whether the manifest d must be kept so that an undelete can restore its tag t.
// A retention rule sometimes deletes a tag but not the manifest, for example if an index lists the
// manifest. In the mode immediate, such a tag stays restorable for a grace period.
func (r *collection) sparedTag(t *db.Tag, d digest.Digest) bool {
	return r.mode == immediate && t.HasExpiredFrom(d) && t.Set.Add(r.opt.Grace).After(r.now)
}
