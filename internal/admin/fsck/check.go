package fsck

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// checkImages is the step of Fsck that checks the records of tags, manifests, and blobs against
// each other. Package integrity does the checks, and checkImages supplies it with the records,
// reports its progress, and saves its checkpoints.
func (r *run) checkImages(ctx context.Context) error {
	from, err := hex.DecodeString(r.state.Path) // the checkpoint is binary, so the state stores it in hex
	if err != nil {
		return fmt.Errorf("state: %w", err)
	}
	before, records := r.work.from, recordsCost(r.census)
	listing := false
	return r.integrity.Run(ctx, integrity.Options{
		Repair: !r.opt.DryRun, Grace: r.opt.Grace, Parallel: r.opt.Parallel, Throttle: r.throttle,
		Backup: r.backupOf(r.registry), Suspected: r.reportedLists(ctx), Consent: r.opt.Consent,
		Found: func(f check.Finding) { r.report(f) },
		Each: func(ctx context.Context, f func(name string, rec *format.Record) error) error {
			r.work.begin(before, records)
			r.phase("images", "records", 0, int64(r.census.Records))
			listing = false
			return r.eachRecord(ctx, f)
		},
		Progress: func(done, all int) {
			if !listing {
				listing = true
				r.work.begin(before+records, listsCost(r.census))
				r.phase("lists of images", "entries", 0, 0)
			}
			r.reach(int64(done), int64(all))
		},
		ResumeFrom: string(from),
		Checkpoint: func(place string) error {
			r.state.Path = hex.EncodeToString([]byte(place))
			return r.save()
		},
	})
}

// eachRecord calls f with the name and the newest version of each of the registry's records, such
// as tags, manifests, and blobs. It skips the files and directories of the Distribution storage
// driver. For a list, f gets only the name, and rec is nil. For an unreadable record, f gets an
// empty name and nil.
//
// A run may call eachRecord several times. The first call also reports the records whose timestamps
// are in the future, so that this check needs no separate pass over all records.
func (r *run) eachRecord(ctx context.Context, f func(name string, rec *format.Record) error) error {
	for slice := range r.state.Slices {
		list, err := r.checker.Slice(ctx, slice, r.state.Slices)
		if err != nil {
			return fmt.Errorf("every group must answer: %w", err)
		}
		first := slice >= r.state.Slice
		err = r.eachConcurrently(ctx, list, smallKinds, false, func(ctx context.Context, copies *check.Copies) error {
			if first {
				findings, err := r.checker.CheckFuture(ctx, copies)
				if err != nil {
					findings, err = r.checker.ExplainRejection(ctx, copies, err)
				}
				if err != nil {
					return err
				}
				r.report(findings...)
			}
			name, rec, err := r.checker.ReadNewest(ctx, copies)
			if errors.Is(err, format.ErrDamaged) {
				if first {
					r.report(check.Finding{
						Problem: check.UnreadableRecord, Key: copies.ID.String(), Written: copies.Written(),
						Detail: "no group has an intact copy, so a tag, manifest, or layer may be missing",
						Remedy: "run repair, push the images that it names again, and discard the rest with repair --accept-loss",
					})
				}
				err = f("", nil)
			} else if kv.IsRejected(err) {
				// The storage node refuses to read this record. The call of ExplainRejection above
				// has already reported that as a finding.
				err = f("", nil)
			} else if err == nil && name != "" {
				err = f(name, rec)
			}
			r.advance(1)
			return err
		})
		if err != nil {
			return err
		}
		if first {
			r.state.Slice = slice + 1
			if err := r.save(); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkDigest reads a blob or a manifest, and compares it with its digest.
func (r *run) checkDigest(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	name, rec, err := r.checker.ReadNewest(ctx, s)
	if errors.Is(err, format.ErrDamaged) {
		return nil, nil // The record itself is damaged, which Scrub reports.
	}
	if err != nil {
		return nil, err
	}
	if rec == nil {
		return nil, nil
	}
	afterRead := r.throttle
	if r.opt.chunks == nil { // In a repair, Scrub has just checked the disks.
		afterRead = r.checkOnDisk(ctx, s, rec)
	}
	f, err := r.integrity.CheckDigest(ctx, name, rec, afterRead)
	if err != nil {
		return nil, err
	}
	if f == nil {
		return nil, nil
	}
	if !r.opt.DryRun && f.Problem == check.WrongDigest {
		marked, err := r.checker.Quarantine(ctx, name)
		switch {
		case err != nil:
			f.Error = err.Error()
		case !marked:
			return nil, nil // the record has changed since it was read
		default:
			f.Detail += "; quarantined"
		}
	}
	return []check.Finding{*f}, nil
}

// checkOnDisk begins to check the disks' copies of a record and its content. The result replaces
// run.throttle for the content's reader, and continues the check.
func (r *run) checkOnDisk(ctx context.Context, s *check.Copies, rec *format.Record) func(context.Context, int) error {
	r.report(r.checker.CheckRecordOnDisk(ctx, s)...)
	content := r.checker.NewContentCheck(rec)
	r.report(content.Advance(ctx, 0)...)
	return func(ctx context.Context, n int) error {
		if err := r.throttle(ctx, n); err != nil {
			return err
		}
		r.report(content.Advance(ctx, n)...)
		return nil
	}
}
