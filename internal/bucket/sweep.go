package bucket

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

const (
	sweepInterval = 24 * time.Hour
	// minAge is how old an object must be before a sweep may delete it. A younger object could be
	// recreated after its deletion, by a delayed duplicate of its PUT request. Its key might no
	// longer be condemned by then. This would break the rule that a condemned object stays
	// condemned for as long as it exists.
	minAge = 24 * time.Hour
)

// bucketTime returns the upload time of the newest snapshot, which serves as a recent reading of
// the S3 server's clock.
func bucketTime(h *layout.History) time.Time { return h.Entries[len(h.Entries)-1].Uploaded }

// isSweepDue reports whether a day has passed since the last finished sweep or, if there was none,
// since the first snapshot. A sweep deletes the lists of all earlier sweeps when it finishes, so
// sweeps[0], the oldest list, belongs to the last finished sweep.
func isSweepDue(sweeps layout.Sweeps, h *layout.History) bool {
	last := h.Entries[0].Uploaded
	if len(sweeps) > 0 {
		last = sweeps[0].Modified
	}
	return bucketTime(h).Sub(last).Abs() >= sweepInterval
}

// sweep deletes the objects that neither a snapshot nor the registry needs. It is independent of
// the publisher, and safe even if several processes run it at once.
type sweep struct {
	*Backup
	// garbage holds the keys of the objects that are candidates for deletion. A key is removed when
	// a snapshot turns out to need the object.
	garbage map[string]bool
	blobs   map[digest.Digest][]string // the keys in garbage that belong to blobs, by digest
	read    map[string]bool            // the keys of the catalog parts that were read
}

func (b *Backup) sweep(ctx context.Context) error {
	s := &sweep{Backup: b, garbage: make(map[string]bool), blobs: make(map[digest.Digest][]string), read: make(map[string]bool)}
	earlier, condemned, err := b.bucket.Condemned(ctx)
	if err != nil {
		return err
	}
	h, err := b.bucket.History(ctx)
	if err != nil {
		return err
	}
	if len(h.Open()) != 1 {
		return nil
	}
	cutoff := bucketTime(h).Add(-minAge)
	remaining, err := s.selectObjects(ctx, cutoff, condemned)
	if err != nil {
		return err
	}
	if err := s.keepNeeded(ctx, h.Entries); err != nil {
		return err
	}
	maps.Copy(remaining, s.garbage)
	own := &condemnation{key: b.bucket.NewSweepKey(earlier), earlier: earlier, condemned: remaining}
	b.ownSweep.Store(own)
	if err := b.bucket.WriteSweep(ctx, own.key, slices.Sorted(maps.Keys(remaining))); err != nil {
		return err
	}
	// List the snapshots again, now that the candidates are condemned. If this listing misses a
	// snapshot, that snapshot was written after the condemnation, so its writer will see the
	// condemnation and will not rely on these objects.
	now, err := b.bucket.History(ctx)
	if err != nil {
		return err
	}
	if len(now.Open()) != 1 {
		return nil
	}
	if err := s.keepNeeded(ctx, slices.DeleteFunc(now.Entries, func(e layout.Entry) bool { return h.Has(e.Name) })); err != nil {
		return err
	}
	// Check once more that the registry does not have the blobs. A blob may have been pushed again,
	// and evicted from the disk, just before its object was marked for deletion. The object would
	// then be the only copy.
	for _, d := range slices.Sorted(maps.Keys(s.blobs)) {
		if kept, err := s.store.KnowsBlob(ctx, d); err != nil {
			return err
		} else if kept {
			s.keep(d)
		}
	}
	for _, o := range earlier {
		s.garbage[o.Key] = true
	}
	if err := b.bucket.DeleteAll(ctx, slices.Sorted(maps.Keys(s.garbage))); err != nil {
		return err
	}
	return s.abortUploads(ctx, cutoff)
}

// selectObjects collects the candidates for deletion in s.garbage. An object is a candidate if it
// is older than cutoff, unless it holds a blob that still has a record in the registry.
//
// condemned holds the keys that earlier sweeps have marked for deletion. The result is the subset
// whose objects still exist, which the caller must keep marked.
func (s *sweep) selectObjects(ctx context.Context, cutoff time.Time, condemned map[string]bool) (map[string]bool, error) {
	remaining := make(map[string]bool)
	isOld := func(o s3.Object) bool {
		if condemned[o.Key] {
			remaining[o.Key] = true
		}
		return o.Modified.Before(cutoff)
	}
	err := s.bucket.PartObjects(ctx, func(o s3.Object) {
		if isOld(o) {
			s.garbage[o.Key] = true
		}
	})
	if err != nil {
		return nil, err
	}
	return remaining, s.bucket.Blobs(ctx, func(d digest.Digest, o s3.Object) error {
		if !isOld(o) {
			return nil
		}
		// Keep the objects of every blob that the registry knows, even if the blob is damaged or
		// deleted. The object may be the last intact copy, or may be needed after an undelete.
		kept, err := s.store.KnowsBlob(ctx, d)
		if err == nil && !kept {
			s.garbage[o.Key], s.blobs[d] = true, append(s.blobs[d], o.Key)
		}
		return err
	})
}

// keep removes all objects of the blob d from the set of objects to delete.
func (s *sweep) keep(d digest.Digest) {
	for _, key := range s.blobs[d] {
		delete(s.garbage, key)
	}
	delete(s.blobs, d)
}

// keepNeeded reads the given snapshots, and removes the objects that they refer to from the set of
// objects to delete.
func (s *sweep) keepNeeded(ctx context.Context, snapshots []layout.Entry) error {
	var mu sync.Mutex
	keepBlobs := func(_ string, l *layout.Line) {
		if l.Manifest == nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, d := range l.Manifest.Blobs {
			s.keep(d)
		}
	}
	if len(s.blobs) == 0 {
		keepBlobs = nil
	}
	if _, err := s.bucket.EachLine(ctx, snapshots, s.read, keepBlobs); err != nil {
		return err
	}
	for part := range s.read {
		delete(s.garbage, part)
	}
	return nil
}

// abortUploads aborts the registry's multipart uploads that started before cutoff. It keeps the
// upload of a blob that the registry has and the bucket lacks, because that upload can be resumed.
func (s *sweep) abortUploads(ctx context.Context, cutoff time.Time) error {
	uploads, err := s.bucket.Uploads(ctx)
	if err != nil {
		return err
	}
	for _, u := range uploads {
		if !u.Started.Before(cutoff) || !layout.IsUploadKey(u.Key) {
			continue
		}
		needed, err := s.isMissing(ctx, layout.BlobDigest(u.Key))
		if err == nil && !needed {
			err = s.bucket.AbortUpload(ctx, u)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isMissing reports whether the blob d is known to the registry, but has no object in the bucket.
func (s *sweep) isMissing(ctx context.Context, d digest.Digest) (bool, error) {
	if d == "" {
		return false, nil
	}
	kept, err := s.store.KnowsBlob(ctx, d)
	if err != nil {
		return false, err
	}
	if !kept {
		return false, nil
	}
	objects, err := s.bucket.ObjectsOf(ctx, d)
	return len(objects) == 0, err
}
