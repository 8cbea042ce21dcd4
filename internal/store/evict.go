package store

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrEvicted means that the content of a record is no longer stored locally, but only in the S3
// bucket.
var ErrEvicted = errors.New("the content is only in the bucket; add the bucket section to the configuration")

// Evict frees the local copy of a record's content. The given object in the S3 bucket must already
// hold that content. Evict replaces the record with a version that refers to the object, and then
// removes the chunks. It fails with kv.ErrStale if the record has changed. Reads of the content
// that are in progress fail with ErrEvicted.
func (s *Records) Evict(ctx context.Context, rec *format.Record, object string) error {
	ctx = kv.Reclaim(ctx)
	// Add the chunks to the trash first. If this process crashes after it has replaced the record,
	// the trash entry still causes the chunks to be removed.
	if !rec.Content.Empty() {
		if err := s.Discard(ctx, rec.Content, rec.Name); err != nil {
			return err
		}
	}
	next := *rec
	next.Content = format.Content{}
	next.Inline = nil
	next.Evicted = &format.Evicted{Size: rec.Size(), Object: object}
	if err := s.Replace(ctx, &next, rec); err != nil {
		return err
	}
	if rec.Content.Empty() {
		return nil
	}
	_, err := s.Destroy(ctx, rec.Content, rec.Name)
	return err
}

// WasEvicted reports whether a blob was evicted to the S3 bucket after the caller read its record
// rec. That would explain why the chunks of rec are missing.
//
// It tests whether a newer version of the record no longer has the same chunks. It therefore also
// returns true if the blob has since been copied back from the bucket into new chunks.
func (s *Records) WasEvicted(ctx context.Context, rec *format.Record) bool {
	now, err := s.Read(ctx, rec.Name)
	return err == nil && now.Exists() && now.Timestamp > rec.Timestamp.After() && !now.Content.Equal(&rec.Content) && strings.HasPrefix(rec.Name, "blob:")
}

// Each calls f, in no particular order, for each record outside the directory tree, that is, each
// record whose name does not begin with a slash. It reads only the first group. It skips damaged
// records, because reporting them is the job of package check.
func (s *Records) Each(ctx context.Context, f func(*format.Record) error) error {
	stored, group := s.groups.Store, s.groups.IDs[0]
	const scans = 16
	for i := range scans {
		// Scan one part of the key space at a time, and call f only after that scan has ended, so
		// that the storage's iterator is not held open while f runs.
		r := kv.Range{Last: MaxID}
		r.First[0], r.Last[0] = byte(i*256/scans), byte((i+1)*256/scans-1)
		var ids []wire.ID
		err := stored.Scan(ctx, group, r, kv.RequireAllNodes, func(info kv.RecordInfo) error {
			if info.Kind() == format.RecordUnlisted {
				ids = append(ids, info.ID)
			}
			return nil
		})
		if err != nil {
			return err
		}
		ctx := kv.AsOf(ctx, time.Now())
		for _, id := range ids {
			var rec *format.Record
			err := ReadID(ctx, stored, group, id, 0, func(b []byte) (err error) {
				rec, err = format.DecodeRecord("", b)
				return err
			})
			if err == nil && stored.ID(format.RecordKey(rec.Name)) == id {
				err = f(rec)
			} else if kv.IsLost(err) {
				err = nil
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
