package bucket

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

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

func (s *survey) add(rec *format.Record) { s.Blobs, s.Bytes = s.Blobs+1, s.Bytes+rec.Size() }

// survey compares the evicted blobs with the inventory, and corrects residentList. Without
// Options.Local, it then copies the evicted blobs back to the disk, if they all fit.
func (e *evictor) survey(ctx context.Context, branch string, inv *inventory) error {
	records := e.store.DB().Records()
	resident, err := records.List(ctx, residentList)
	if err != nil {
		return err
	}
	found, isResident := survey{Branch: branch}, make(map[string]bool)
	var corrections []format.ListEntry
	var doubtful, evicted []digest.Digest
	err = e.store.EachBlobRecord(ctx, func(d digest.Digest, rec *format.Record) error {
		switch name := db.PackDigest(d); {
		case rec.Evicted != nil && rec.Exists():
			if db.Unreadable(rec) || !e.uploads.has(inv, d, rec.Size()) {
				doubtful = append(doubtful, d)
				break
			}
			found.add(rec)
			if e.opt.Local == 0 {
				evicted = append(evicted, d)
			}
		case rec.State == format.StateLive && rec.Size() > e.maxResident:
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
			found.add(rec)
			evicted = append(evicted, d)
		}
	}
	if _, err := update(ctx, e.store, surveyRecord, func(s *survey) error { *s = found; return nil }); err != nil || e.opt.Local > 0 {
		return err
	}
	// Filling the disk would stop all pushes, and the operator may only have forgotten the setting.
	e.tooLarge = found.Bytes > e.opt.Free()
	if e.tooLarge {
		return nil
	}
	return e.reload(ctx, evicted, found.Lost)
}

// ensureObject makes sure that an evicted blob has an object that is not condemned, or else is
// quarantined. It lifts a quarantine if the object has reappeared, and returns the resulting
// record.
func (e *evictor) ensureObject(ctx context.Context, d digest.Digest) (*format.Record, error) {
	records := e.store.DB().Records()
	for range 4 {
		rec, err := records.Read(ctx, db.BlobKey(d))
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
			next := *rec
			next.State, next.Evicted = format.StateLive, &format.Evicted{Size: rec.Size(), Object: object}
			err = records.Replace(kv.UseReserve(ctx), &next, rec)
		default:
			// The read copies a condemned object that still exists, and quarantines the blob
			// otherwise.
			err = e.uploads.write(ctx, d, rec)
		}
		if err != nil && !errors.Is(err, kv.ErrStale) && !errors.Is(err, images.ErrBlobUnknown) {
			return nil, err
		}
	}
	return nil, errAgain
}

// reload copies evicted blobs back to the disk, and records when no evicted record is left.
func (e *evictor) reload(ctx context.Context, evicted []digest.Digest, lost int) error {
	slices.Sort(evicted)
	for batch := range slices.Chunk(evicted, reloadJobs) {
		reloaded := make([]int64, len(batch))
		err := e.bucket.Each(ctx, len(batch), func(ctx context.Context, i int) (err error) {
			reloaded[i], err = e.store.Reload(ctx, batch[i])
			return err
		})
		if err != nil {
			return err
		}
		_, err = update(ctx, e.store, surveyRecord, func(s *survey) error {
			for _, size := range reloaded {
				s.Blobs, s.Bytes = max(0, s.Blobs-1), max(0, s.Bytes-size)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if lost > 0 {
		return nil
	}
	_, err := update(ctx, e.store, stateRecord, func(s *state) error { s.Evicts = false; return nil })
	return err
}

// reloadJobs is how many blobs return to the disk at once.
const reloadJobs = 8
