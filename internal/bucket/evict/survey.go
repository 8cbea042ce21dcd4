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

// survey is the result of reading the records of all blobs.
type survey struct {
	// Branch is the branch on which each evicted blob was found to have an object, or was
	// quarantined.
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
	// Returning is how many of these blobs are being copied back to the disk.
	Returning int `json:"returning,omitempty"`
}

func (s *survey) add(rec *format.Record) {
	s.Blobs++
	s.Bytes += rec.Size()
}

// survey compares the evicted blobs with the objects that the bucket has, and corrects the list of
// resident blobs. It then copies the blobs that belong on the disk back to it.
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
	// Without bucket.local, blobs return only if they all fit. The setting may have been removed by
	// mistake, and a full disk would stop all pushes.
	e.tooLarge = e.opt.Local == 0 && found.Bytes > e.opt.Free()
	returning := e.selectReturning(evicted)
	found.Returning = len(returning)
	if _, err := surveyRecord.Update(ctx, e.store, func(s *survey) error { *s = found; return nil }); err != nil {
		return err
	}
	if err := e.reload(ctx, returning); err != nil {
		return err
	}
	if e.opt.Local == 0 && found.Returning == found.Blobs && found.Lost == 0 {
		_, err = state.Update(ctx, e.store, func(s *state.State) error { s.Evicts = false; return nil })
	}
	return err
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

// SaveSurvey records that each evicted blob is known to have an object that is not condemned, so
// that pushes on the given branch can rely on it. With the branch "", it records only the counts.
func SaveSurvey(ctx context.Context, store *images.Store, branch string, n Counts) error {
	_, err := surveyRecord.Update(ctx, store, func(s *survey) error { *s = survey{Branch: branch, Counts: n}; return nil })
	return err
}

// Count returns the recorded counts of evicted blobs.
func Count(ctx context.Context, store *images.Store) (Counts, error) {
	last, err := surveyRecord.Load(ctx, store)
	return last.Value.Counts, err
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
