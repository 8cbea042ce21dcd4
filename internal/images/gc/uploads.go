package gc

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// UnfinishedUpload is an upload that a client can resume.
type UnfinishedUpload struct {
	Repository string    `json:"repository"`
	ID         string    `json:"id"`
	Bytes      int64     `json:"bytes"`
	Changed    time.Time `json:"changed"` // when it last received data
	Expires    time.Time `json:"expires"` // when the upload expires unless it receives more data
}

// UnfinishedUploads lists the uploads in progress, longest idle first.
func (c *Collector) UnfinishedUploads(ctx context.Context) ([]UnfinishedUpload, error) {
	list := []UnfinishedUpload{}
	err := c.eachUnfinished(ctx, func(u UnfinishedUpload, _ *format.Record) { list = append(list, u) })
	slices.SortFunc(list, func(a, b UnfinishedUpload) int { return a.Changed.Compare(b.Changed) })
	return list, err
}

func (c *Collector) eachUnfinished(ctx context.Context, f func(UnfinishedUpload, *format.Record)) error {
	r := c.newCollection(scheduled)
	uploads := c.recordReader(ctx, func(review db.Review, rec *format.Record) {
		if isOpen(rec) {
			f(c.unfinished(review, rec), rec)
		}
	})
	isNew := func(review db.Review) bool {
		wasSeen := r.seen[review.Name]
		r.markSeen(review.Name)
		return !wasSeen
	}
	return c.EachPendingBatch(ctx, []db.ReviewKind{db.ReviewUpload}, isNew, uploads.process)
}

// isOpen reports whether a client can still resume the upload with the given record.
func isOpen(rec *format.Record) bool { return rec != nil && rec.State == format.StateOpen }

func (c *Collector) unfinished(review db.Review, rec *format.Record) UnfinishedUpload {
	at := rec.Mtime.Time().UTC()
	return UnfinishedUpload{Repository: review.Repository, ID: review.Name, Bytes: rec.Size(), Changed: at, Expires: at.Add(c.opt.UploadExpiry)}
}

const (
	// minUploadIdle is how long an upload must be idle to be removed early for lack of space. It is
	// long enough that an active upload does not look idle even if the registries' clocks differ by
	// ten minutes.
	minUploadIdle = timescale.Hour / 4
	// minFreedBytes is the minimum number of bytes that freeSpace tries to reclaim. If a tenth of
	// all upload data is more than this minimum, freeSpace reclaims that tenth.
	minFreedBytes = 256 << 20
)

// isIdle reports whether an upload has received no data for minUploadIdle, and may therefore be
// removed when the disk is full.
func (c *Collector) isIdle(rec *format.Record) bool {
	return rec.Mtime.Time().Add(minUploadIdle).Before(c.opt.Now())
}

// freeSpace removes idle uploads from a full disk, longest idle first. It stops when it has freed
// minFreedBytes or a tenth of the data of all unfinished uploads, whichever is more.
func (c *Collector) freeSpace(ctx context.Context) (uploads int, bytes int64, err error) {
	ctx = kv.Reclaim(ctx)
	var idle []*format.Record
	all := int64(0)
	err = c.eachUnfinished(ctx, func(u UnfinishedUpload, rec *format.Record) {
		all += u.Bytes
		if c.isIdle(rec) {
			idle = append(idle, rec)
		}
	})
	if err != nil {
		return 0, 0, err
	}
	slices.SortFunc(idle, func(a, b *format.Record) int { return cmp.Compare(a.Mtime, b.Mtime) })
	r := c.newCollection(scheduled)
	for _, rec := range idle {
		if bytes >= max(minFreedBytes, all/10) {
			break
		}
		now, err := c.records.ReadEverywhere(ctx, rec.Name) // this read also copies the record to all groups
		if err == nil && now != nil && now.Timestamp == rec.Timestamp {
			err = r.abandonUploadNow(ctx, now)
		} else if err == nil {
			continue
		}
		if errors.Is(err, kv.ErrStale) {
			continue // the client has resumed the upload
		}
		if err != nil {
			return uploads, bytes, err
		}
		uploads++
		bytes += rec.Size()
	}
	return uploads, bytes, nil
}

// abandonUploadNow ends an upload, and removes its content immediately instead of leaving it in the
// trash. This is safe even if a client is finishing the upload concurrently. If the client's
// request has already recorded that the new blob owns the content, the content is kept. Otherwise,
// the request finds that the upload has ended, and fails (see images.Store.checkNotEnded).
func (r *collection) abandonUploadNow(ctx context.Context, rec *format.Record) error {
	if err := r.abandonUpload(ctx, rec); err != nil {
		return err
	}
	return r.records.Release(ctx, rec.Content, rec.Name)
}
