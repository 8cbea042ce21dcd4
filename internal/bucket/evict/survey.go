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
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const surveyRecord state.Key[survey] = "bucket:survey"

// survey is the result of reading the records of all blobs.
type survey struct {
	// Branch is the branch on which each evicted blob was found to have an object, or was
	// quarantined.
	Branch string `json:"branch"`
	// Blobs and Bytes count the evicted blobs. Each eviction raises them, and only a new count
	// lowers them.
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
	// Lost counts the evicted blobs that are quarantined.
	Lost int `json:"lost,omitempty"`
}

func (s *survey) add(rec *format.Record) {
	s.Blobs++
	s.Bytes += rec.Size()
}

// survey compares the evicted blobs with the objects that the bucket has, and corrects
// residentList. Without Options.Local, it then copies the evicted blobs back to the disk, if they
// all fit.
func (e *Evictor) survey(ctx context.Context, branch string, has func(d digest.Digest, size int64) bool) error {
	resident, err := listResident(ctx, e.store)
	if err != nil {
		return err
	}
	found := survey{Branch: branch}
	isResident := make(map[string]bool)
	var corrections []format.ListEntry
	var doubtful, returning []digest.Digest
	count := func(d digest.Digest, rec *format.Record) {
		found.add(rec)
		if e.opt.Local == 0 {
			returning = append(returning, d)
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
			if !resident.Has(name) {
				old, _ := resident.Get(name)
				corrections = append(corrections, residentEntry(d, rec.Size(), max(rec.Mtime, old.Timestamp.Next())))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for entry := range resident.All() {
		if !isResident[entry.Name] {
			corrections = append(corrections, format.Drop(entry.Name, entry.Timestamp))
		}
	}
	if err := appendResident(ctx, e.store, corrections); err != nil {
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
	_, err = surveyRecord.Update(ctx, e.store, func(s *survey) error { *s = found; return nil })
	if err != nil || e.opt.Local > 0 {
		return err
	}
	// Filling the disk would stop all pushes, and the operator may only have forgotten the setting.
	e.tooLarge = found.Bytes > e.opt.Free()
	if e.tooLarge {
		return nil
	}
	return e.reload(ctx, returning, found.Lost)
}

// ensureObject makes sure that an evicted blob has an object that is not condemned, or else is
// quarantined. It lifts a quarantine if the object has reappeared, and returns the resulting
// record.
func (e *Evictor) ensureObject(ctx context.Context, d digest.Digest) (*format.Record, error) {
	for range 4 {
		rec, err := e.store.BlobRecord(ctx, d)
		if err != nil || !rec.Exists() || rec.Evicted == nil {
			return rec, err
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
			// The upload copies a condemned object that still exists. Otherwise, its read
			// quarantines the blob.
			err = e.backup.Upload(ctx, d, rec)
		}
		if err != nil && !errors.Is(err, images.ErrBlobUnknown) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the record of %s keeps changing; the next pass tries again", d)
}

// Count returns the number of evicted blobs, and their total size in bytes. The figures can
// include blobs that were removed or pushed again since the last survey.
func Count(ctx context.Context, store *images.Store) (blobs int, bytes int64, err error) {
	last, err := surveyRecord.Load(ctx, store)
	return last.Value.Blobs, last.Value.Bytes, err
}

// Recount updates the count of evicted blobs, which a survey does only once a day, and never
// in a drill. If the registry evicts, it reads the records of all blobs.
func Recount(ctx context.Context, store *images.Store) error {
	saved, err := state.Load(ctx, store)
	if err != nil || !saved.Value.Evicts {
		return err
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
