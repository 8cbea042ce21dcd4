package images

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// With a bucket, the record of a blob moves between these states:
//
//	on the disk --EvictBlob--> evicted --QuarantineEvicted--> quarantined
//	            <---Reload----         <-----SetObject-------
//
// Each change is a compare-and-swap on the version that the caller has read. It reports false if
// that version is no longer current, so a concurrent push or deletion always wins.

// BlobRecord returns the record of a blob in any state, or nil if there has never been one.
func (s *Store) BlobRecord(ctx context.Context, d digest.Digest) (*format.Record, error) {
	return s.records.Read(ctx, db.BlobKey(d))
}

// BlobRecords is like BlobRecord for several blobs.
func (s *Store) BlobRecords(ctx context.Context, digests []digest.Digest) ([]*format.Record, error) {
	names := make([]string, len(digests))
	for i, d := range digests {
		names[i] = db.BlobKey(d)
	}
	return s.records.ReadAll(ctx, names...)
}

// KnowsBlob reports whether a blob has a record that garbage collection has not removed yet. The
// result is also true for a damaged blob, and for a deleted blob that an undelete can bring back.
func (s *Store) KnowsBlob(ctx context.Context, d digest.Digest) (bool, error) {
	rec, err := s.BlobRecord(ctx, d)
	if IsLost(err) {
		return true, nil
	}
	return rec != nil && rec.State != format.StateTombstone, err
}

// EvictBlob removes the content of a blob from the disk. The bucket must already hold that content,
// in the object with the given ID. The result changed is false if rec is no longer the blob's
// current record.
func (s *Store) EvictBlob(ctx context.Context, rec *format.Record, object string) (changed bool, err error) {
	return swapped(s.records.Evict(ctx, rec, object))
}

// SetObject points the record of an evicted blob to the bucket object with the given ID. If the
// blob was quarantined (hidden because it had no intact copy), the blob becomes readable again.
func (s *Store) SetObject(ctx context.Context, rec *format.Record, object string) (changed bool, err error) {
	next := *rec
	next.Evicted = &format.Evicted{Size: rec.Size(), Object: object}
	if db.Unreadable(rec) {
		next.State = format.StateLive
	}
	return swapped(s.records.Replace(kv.UseReserve(ctx), &next, rec))
}

// QuarantineEvicted hides an evicted blob whose object in the bucket is missing or damaged. The
// blob then counts as missing, so that clients push it again.
func (s *Store) QuarantineEvicted(ctx context.Context, rec *format.Record) (changed bool, err error) {
	next := *rec
	next.State = format.StateQuarantined
	return swapped(s.records.Replace(kv.UseReserve(ctx), &next, rec))
}

// swapped reports whether a compare-and-swap that returned err has changed the record. A lost race
// (kv.ErrStale) is not an error, and results in false and nil.
func swapped(err error) (bool, error) {
	if errors.Is(err, kv.ErrStale) {
		return false, nil
	}
	return err == nil, err
}
