package evict

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// LiftQuarantines makes quarantined blobs readable again if their objects have reappeared in the
// bucket. The callback "has" reports whether a listing of the bucket contains a blob with the given
// size in bytes. If any blob is quarantined, LiftQuarantines reads the records of all blobs. It
// must not run during a Pass of the same Evictor.
func (e *Evictor) LiftQuarantines(ctx context.Context, has func(d digest.Digest, size int64) bool) error {
	last, err := surveyRecord.Load(ctx, e.store)
	if err != nil {
		return err
	}
	if last.Value.Lost == 0 {
		return nil
	}
	var found []digest.Digest
	err = e.store.EachBlobRecord(ctx, func(d digest.Digest, rec *format.Record) error {
		if rec.Evicted != nil && db.Unreadable(rec) && has(d, rec.Size()) {
			found = append(found, d)
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.Sort(found)
	// Leave the stored count of lost blobs unchanged. While it is positive, a survey runs every ten
	// minutes, and the next survey recomputes all counts.
	for _, d := range found {
		if _, err := e.ensureObject(ctx, d); err != nil {
			return err
		}
	}
	return nil
}
