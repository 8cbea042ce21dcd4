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

// KnowsBlob reports whether garbage collection has not yet removed a blob. That includes damaged
// blobs, and deleted blobs that an undelete can bring back.
func (s *Store) KnowsBlob(ctx context.Context, d digest.Digest) (bool, error) {
	rec, err := s.BlobRecord(ctx, d)
	if IsLost(err) {
		return true, nil
	}
	return rec != nil && rec.State != format.StateTombstone, err
}

// EvictBlob removes the content of a blob from the disk. The object with the given ID must hold
// that content.
func (s *Store) EvictBlob(ctx context.Context, rec *format.Record, object string) (changed bool, err error) {
	return swapped(s.records.Evict(ctx, rec, object))
}

// SetObject makes an evicted blob name the object with the given ID, and ends any quarantine.
func (s *Store) SetObject(ctx context.Context, rec *format.Record, object string) (changed bool, err error) {
	next := *rec
	next.Evicted = &format.Evicted{Size: rec.Size(), Object: object}
	if db.Unreadable(rec) {
		next.State = format.StateLive
	}
	return swapped(s.records.Replace(kv.UseReserve(ctx), &next, rec))
}

// QuarantineEvicted hides an evicted blob that has no intact object, so that clients push it again.
func (s *Store) QuarantineEvicted(ctx context.Context, rec *format.Record) (changed bool, err error) {
	next := *rec
	next.State = format.StateQuarantined
	return swapped(s.records.Replace(kv.UseReserve(ctx), &next, rec))
}

// swapped converts the result of a compare-and-swap, for which a lost race is not a failure.
func swapped(err error) (bool, error) {
	if errors.Is(err, kv.ErrStale) {
		return false, nil
	}
	return err == nil, err
}
