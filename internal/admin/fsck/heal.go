package fsck

import (
	"context"
	"errors"
	"strings"

	"github.com/opencontainers/go-digest"

	backup "github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// subjectOf returns what is damaged if the bucket may repair a finding, and otherwise "". The
// subject is the name of a blob's record, or the ID of a record whose name is unreadable.
func (r *run) subjectOf(f check.Finding) string {
	if f.Repaired || r.opt.Bucket == nil {
		return ""
	}
	switch f.Problem {
	case check.LostContent, check.UnreadableBlob, check.WrongDigest:
		return f.Path
	case check.MissingLayer, check.UnreadableChunk, check.UnreadableRecord, check.UnreadableUnlisted:
		return f.Key
	}
	return ""
}

// subjectsOfBlob returns all subjects under which damage to a blob can be reported.
func (r *run) subjectsOfBlob(d digest.Digest, rec *format.Record) []string {
	id := r.records.Groups().Store.ID
	subjects := []string{db.BlobKey(d), id(db.BlobKey(d)).String()}
	if rec == nil {
		return subjects
	}
	for _, extent := range rec.Content.Extents {
		for n := range extent.Chunks() {
			subjects = append(subjects, id(format.ChunkKey(extent.ID, n)).String())
		}
	}
	return subjects
}

// heal ends a run. If the run is complete, it fetches the damaged blobs from the bucket. Only then
// does it pass their findings to Options.Found, whose advice would have been wrong before.
func (r *run) heal(ctx context.Context, isComplete bool) {
	var deferred []*check.Finding
	bySubject := make(map[string][]*check.Finding)
	for i := range r.result.Findings {
		f := &r.result.Findings[i]
		if subject := r.subjectOf(*f); subject != "" {
			deferred = append(deferred, f)
			bySubject[subject] = append(bySubject[subject], f)
		}
	}
	if isComplete && len(deferred) > 0 {
		if err := r.healFromBucket(ctx, bySubject); err != nil {
			r.records.Options().Logger.Warn("cannot look for intact copies in the bucket", "error", err)
			r.result.healErr = err
			for _, unchecked := range bySubject {
				for _, f := range unchecked {
					describeUnchecked(f, err)
				}
			}
		}
	}
	for _, f := range deferred {
		if f.Repaired {
			r.result.Repaired++
			r.result.Left--
		}
		if r.opt.Found != nil {
			r.opt.Found(*f)
		}
	}
}

// healFromBucket updates the findings whose blobs the bucket has, and removes them from bySubject.
// It visits every blob in the bucket, because an ID does not reveal its blob.
func (r *run) healFromBucket(ctx context.Context, bySubject map[string][]*check.Finding) error {
	store, err := images.New(r.records, r.opt.Images)
	if err != nil {
		return err
	}
	saved, err := backup.Load(ctx, store)
	if err != nil {
		return err
	}
	if saved.Value.URL == "" && !saved.IsDamaged() {
		return nil
	}
	bucket, err := r.opt.Bucket(store)
	if errors.Is(err, ErrNoBucket) && saved.IsDamaged() { // Only the configuration tells.
		return nil
	}
	if err != nil {
		return err
	}
	r.phase("copies in the bucket", "blobs", 0, 0)
	return bucket.EachBlob(ctx, func(d digest.Digest) error {
		r.advance(1)
		rec, err := store.BlobRecord(ctx, d)
		if err != nil {
			return err
		}
		if !images.CanHeal(rec) {
			return nil
		}
		var findings []*check.Finding
		for _, subject := range r.subjectsOfBlob(d, rec) {
			findings = append(findings, bySubject[subject]...)
			delete(bySubject, subject)
		}
		if len(findings) > 0 && !r.opt.DryRun {
			err = bucket.Heal(ctx, d, rec)
		}
		for _, f := range findings {
			r.describeHealing(f, d, err)
		}
		return ctx.Err()
	})
}

// describeUnchecked keeps a finding from advising the deletion of images that may be repairable.
func describeUnchecked(f *check.Finding, failure error) {
	f.Detail = strings.TrimPrefix(f.Detail+"; cannot check the bucket: "+failure.Error(), "; ")
	f.Remedy = "the bucket may have an intact copy, so run the same command again when it is available, or push the image again"
}

func (r *run) describeHealing(f *check.Finding, d digest.Digest, failure error) {
	if errors.Is(failure, s3.ErrUnavailable) {
		r.result.healErr = failure
		describeUnchecked(f, failure)
		return
	}
	if failure != nil {
		f.Detail += "; cannot use the copy in the bucket: " + failure.Error()
		return
	}
	f.Detail = "the bucket has a copy of " + string(d)
	f.Repaired = !r.opt.DryRun
	f.Remedy = "run the same command with --repair"
	if r.result.Command == "scrub" {
		f.Remedy = "run the same command without --dry-run"
	}
}
