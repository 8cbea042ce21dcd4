package evict

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/resident"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const surveyRecord state.Key[survey] = "bucket:survey"

// survey is the stored result of comparing the records of all evicted blobs with the objects in the
// bucket. After a survey, each evicted blob either has an object or is quarantined.
type survey struct {
	// Branch is the registry's branch at the time of the survey. The survey is valid only while the
	// registry stays on this branch.
	Branch string `json:"branch"`
	Counts
	// Lost counts the evicted blobs that are quarantined.
	Lost int `json:"lost,omitempty"`
}

// Counts describes the evicted blobs.
type Counts struct {
	// Blobs and Bytes count the evicted blobs. They can include blobs that were removed or pushed
	// again since the last survey.
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
	// Returning is how many evicted blobs are being copied back to the disk.
	Returning int `json:"returning,omitempty"`
}

func (s *survey) add(rec *format.Record) {
	s.Blobs++
	s.Bytes += rec.Size()
}

// survey reads the records of all blobs, and looks each evicted blob up in the backup's inventory
// through the callback "has". It then takes three steps:
//
//   - Correct the stored list of the large blobs on the disk (package resident), from which the
//     evictor chooses the blobs to evict.
//   - Make sure that each evicted blob has an object, or is quarantined.
//   - Choose the evicted blobs that return to the disk: all of them if eviction is off, and
//     otherwise those of at most Options.MaxResident bytes.
func (e *Evictor) survey(ctx context.Context, branch string, has func(d digest.Digest, size int64) bool) error {
	onDisk, err := resident.List(ctx, e.store)
	if err != nil {
		return err
	}
	found := survey{Branch: branch}
	isResident := make(map[string]bool)
	var corrections []format.ListEntry
	var doubtful []digest.Digest
	var evicted []sizedBlob
	count := func(d digest.Digest, rec *format.Record) {
		found.add(rec)
		if e.opt.Local == 0 || rec.Size() <= e.opt.MaxResident {
			evicted = append(evicted, sizedBlob{d, rec.Size()})
		}
	}
	err = e.store.EachBlobRecord(ctx, func(d digest.Digest, rec *format.Record) error {
		isEvicted := rec.Evicted != nil && rec.Exists()
		switch {
		case isEvicted && (db.Unreadable(rec) || !has(d, rec.Size())):
			doubtful = append(doubtful, d)
		case isEvicted:
			count(d, rec)
		case rec.State == format.StateLive && rec.Size() > e.opt.MaxResident:
			name := db.PackDigest(d)
			isResident[name] = true
			if !onDisk.Has(name) {
				old, _ := onDisk.Get(name)
				corrections = append(corrections, resident.Entry(d, rec.Size(), max(rec.Mtime, old.Timestamp.Next())))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for entry := range onDisk.All() {
		if !isResident[entry.Name] {
			corrections = append(corrections, format.Drop(entry.Name, entry.Timestamp))
		}
	}
	if err := resident.Append(ctx, e.store, corrections); err != nil {
		return err
	}
	slices.Sort(doubtful)
	for _, d := range doubtful {
		switch rec, err := e.ensureObject(ctx, d); {
		case err != nil:
			return err
		case db.Unreadable(rec):
			found.Lost++
		case rec.Exists() && rec.Evicted != nil:
			count(d, rec)
		}
	}
	// If eviction is off, the evicted blobs return to the disk. Copy the large ones back only if
	// they all fit. An operator may have turned eviction off by mistake, and a full disk would stop
	// all pushes.
	e.tooLarge = e.opt.Local == 0 && found.Bytes > e.opt.Free()
	e.returning = e.selectReturning(evicted)
	found.Returning = e.countFitting(e.opt.Shortage(ctx))
	_, err = surveyRecord.Update(ctx, e.store, func(s *survey) error { *s = found; return nil })
	return err
}

// ensureObject makes sure that an evicted blob has an object in the bucket that is not marked for
// deletion, and returns the blob's resulting record. If the blob has no such object and none can be
// created, the blob is quarantined. If a quarantined blob's object has reappeared, the quarantine
// is lifted.
func (e *Evictor) ensureObject(ctx context.Context, d digest.Digest) (*format.Record, error) {
	for range 4 {
		rec, err := e.store.BlobRecord(ctx, d)
		if err != nil {
			return rec, err
		}
		if !rec.Exists() || rec.Evicted == nil {
			return rec, nil
		}
		condemned, err := e.currentCondemnations(ctx)
		if err != nil {
			return nil, err
		}
		object, err := usableObject(ctx, e.bucket, d, rec.Size(), condemned)
		switch {
		case err != nil:
		case db.Unreadable(rec) == (object == ""):
			return rec, nil
		case object != "":
			_, err = e.store.SetObject(ctx, rec, object)
		default:
			// The blob has no usable object. The object that its record names may be marked for
			// deletion but still exist, so try to copy that object to a new key. If the object is
			// already gone, the failed read quarantines the blob.
			err = e.backup.Upload(ctx, d, rec)
		}
		if err != nil && !errors.Is(err, images.ErrBlobUnknown) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the record of %s keeps changing; the next pass tries again", d)
}

// SaveSurvey stores the counts of the evicted blobs. Unless branch is "", it also records a
// successful survey, so that pushes may reuse the evicted blobs while the registry stays on that
// branch. The caller must then have checked that each evicted blob has an object that is not marked
// for deletion.
func SaveSurvey(ctx context.Context, store *images.Store, branch string, n Counts) error {
	_, err := surveyRecord.Update(ctx, store, func(s *survey) error { *s = survey{Branch: branch, Counts: n}; return nil })
	return err
}

// Count returns the recorded counts of evicted blobs.
func Count(ctx context.Context, store *images.Store) (Counts, error) {
	last, err := surveyRecord.Load(ctx, store)
	return last.Value.Counts, err
}

// Recount recomputes the stored number and total size of the evicted blobs. The daily survey does
// the same, but it never runs in a drill (a read-only trial restore). Recount reads the records of
// all blobs, unless the registry does not use eviction.
func Recount(ctx context.Context, store *images.Store) error {
	saved, err := state.Load(ctx, store)
	if err != nil {
		return err
	}
	if !saved.Value.Evicts {
		return nil
	}
	var found survey
	err = store.EachBlobRecord(ctx, func(_ digest.Digest, rec *format.Record) error {
		if rec.Evicted != nil && db.Visible(rec) {
			found.add(rec)
		}
		return nil
	})
	if err != nil {
		return err
	}
	_, err = surveyRecord.Update(ctx, store, func(s *survey) error {
		s.Blobs, s.Bytes = found.Blobs, found.Bytes
		return nil
	})
	return err
}
