package gc

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// dropPullTime removes the pull time of an erased manifest. A missing pull time lets retention
// delete an image, so any doubt postpones the removal.
//
// The manifest may be pushed and pulled again at any moment. The entry is therefore read before the
// erasure is confirmed, and is dropped with its own timestamp, which loses to any later pull.
func (r *collection) dropPullTime(ctx context.Context, review db.Review) error {
	list := db.PulledList(review.Repository)
	pulls, err := r.records.SalvageList(ctx, list)
	if err != nil {
		return err
	}
	e, ok := pulls.Get(db.PackDigest(review.Digest))
	if !ok || e.Dropped() {
		return nil
	}
	// Servers store one pull a day, so a recent entry also stands for pulls that are yet to come.
	isRecent := r.now.Sub(e.Timestamp.Time()) < db.PulledPrecision+format.MaxAhead
	if isRecent || pulls.Damaged() {
		return r.keepPullTime(ctx, review)
	}
	isErased, err := r.isCertainlyErased(ctx, recordKey(review))
	if err != nil {
		return err
	}
	if !isErased {
		return r.keepPullTime(ctx, review)
	}
	return r.records.Append(ctx, list, format.Drop(e.Name, e.Timestamp))
}

// keepPullTime leaves a pull time to a later review.
func (r *collection) keepPullTime(ctx context.Context, review db.Review) error {
	if r.mode.isImmediate() { // The review stays in its list.
		return nil
	}
	return r.reschedule(ctx, review)
}

// isCertainlyErased reports whether every group has a record's tombstone, and no damage is known.
func (r *collection) isCertainlyErased(ctx context.Context, key string) (bool, error) {
	if r.knowsDamage {
		return false, nil
	}
	findings, err := r.records.Findings(ctx)
	r.knowsDamage = len(findings) > 0
	if err != nil {
		return false, err
	}
	if r.knowsDamage {
		return false, nil
	}
	rec, err := r.records.ReadEverywhere(ctx, key)
	if err != nil {
		return false, err
	}
	if rec == nil || rec.State != format.StateTombstone {
		return false, nil
	}
	return r.records.Unanimous(ctx, rec)
}
