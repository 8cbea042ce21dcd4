package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// withinGrace reports whether less than a grace period has passed since ts. It is always false
// during collectNow, which ignores grace periods.
func (r *collection) withinGrace(ts format.Timestamp) bool {
	return !r.immediate && ts.Time().Add(r.opt.Grace).After(r.now)
}

// mayArrive reports whether a push that added a back-reference at the given time may still be in
// progress. A push first adds the back-reference, and only later writes the record that holds the
// reference.
func (r *collection) mayArrive(announced format.Timestamp) bool {
	if r.immediate {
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

// spared reports whether a deleted manifest must stay restorable even during collectNow, which
// ignores grace periods. There are three such cases:
//   - The manifest was deleted after collectNow started.
//   - An environment reports the image as running.
//   - A retention rule deleted the manifest, and r.sparesExpired is set. The deletion was
//     automatic, so users need time to notice it.
func (r *collection) spared(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	if r.deletedMeanwhile(rec) {
		return true, nil
	}
	if !db.Restorable(rec) || !r.db.RestorableUntil(rec).After(r.now) {
		return false, nil
	}
	// Only collectNow spares running images. Purge also calls this method, but must remove an
	// image's data even if the image is running.
	if r.immediate {
		if runs, err := r.running.Protects(ctx, r.images, repository, d); err != nil || runs {
			return runs, err
		}
	}
	if !r.sparesExpired {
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
// delete it, after this run started its immediate collection (collectNow).
func (r *collection) deletedMeanwhile(rec *format.Record) bool {
	if r.start == 0 || rec == nil || rec.Mtime <= r.start || r.removedManifests[rec.Name] {
		return false
	}
	return rec.State == format.StateDeleted || rec.State == format.StateDeleting
}

// sparedTag reports whether the manifest d must be kept so that an undelete can restore its tag t.
// A retention rule sometimes deletes a tag but not the manifest, for example if an index lists the
// manifest. If r.sparesExpired is set, such a tag stays restorable for a grace period.
func (r *collection) sparedTag(t *db.Tag, d digest.Digest) bool {
	expired := t.Digest == "" && db.IsRuleActor(t.By) && len(t.History) > 0 && t.History[0].Digest == d
	return r.sparesExpired && expired && t.Set.Add(r.opt.Grace).After(r.now)
}
