package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Bucket gives access to evicted blobs. Package evict implements the interface.
type Bucket interface {
	// Open returns a reader for a range of an evicted blob. The range must lie within the blob.
	Open(ctx context.Context, d digest.Digest, rec *format.Record, offset, length int64) BlobReader
	// IsCached reports whether Open can read an evicted blob without contacting the bucket.
	IsCached(d digest.Digest) bool
	// Used records an access to a blob that is on the disk. The access is a push if pushed is true,
	// and a read otherwise. Used must not block.
	Used(d digest.Digest, size int64, pushed bool)
	// Check fails with ErrBucketUnavailable unless the bucket is known to hold the objects of the
	// evicted blobs.
	Check(ctx context.Context) error
}

// ErrBucketUnavailable means that a request needs an evicted blob, and that the bucket cannot
// provide it at the moment. The error does not mean that the blob is lost or damaged.
var ErrBucketUnavailable = errors.New("the bucket is unavailable")

// SetBucket lets the Store read evicted blobs. It must be called before the first request.
func (s *Store) SetBucket(b Bucket) { s.bucket = b }

// IsRemote reports whether each read of the blob may need a request to the bucket or to another
// registry.
func (b *Blob) IsRemote() bool {
	if b.open != nil {
		return true
	}
	return b.Evicted() && b.store.bucket != nil && !b.store.bucket.IsCached(b.Digest)
}

// checkEvicted returns an error if a blob is evicted and the bucket is not known to hold its
// content. A push must not store a manifest that refers to such a blob.
func (s *Store) checkEvicted(ctx context.Context, blob *format.Record) error {
	if blob.Evicted == nil || s.bucket == nil {
		return nil
	}
	// The check is shared with other requests, so it must see only durable data.
	if err := s.bucket.Check(kv.WithDeferral(ctx, nil)); err != nil {
		return err
	}
	// Read the blob's record again, because Check may have just quarantined the blob. Check does
	// that, and still succeeds, if it finds that the blob's object is lost.
	now, err := s.records.Read(ctx, blob.Name)
	if err == nil && db.Unreadable(now) {
		err = db.ErrConflict
	}
	return err
}

// ReadRecord returns a reader for a range of the blob whose record is rec. It reads from the disk
// or, if the blob is evicted, from the bucket. A negative length reads to the end.
func (s *Store) ReadRecord(ctx context.Context, d digest.Digest, rec *format.Record, offset, length int64) BlobReader {
	if s.bucket == nil {
		return s.records.Reader(ctx, rec, offset, length)
	}
	if length < 0 || length > rec.Size()-offset {
		length = max(0, rec.Size()-offset)
	}
	r := &movingReader{store: s, ctx: ctx, digest: d, start: offset, offset: offset, end: offset + length}
	r.open(rec, offset)
	return r
}

// movingReader reads a blob whose content may move during the read. For example, if the blob is
// evicted from the disk, the reader continues from the bucket.
type movingReader struct {
	BlobReader
	store              *Store
	ctx                context.Context //nolint:containedctx // Read has no context.
	digest             digest.Digest
	start, offset, end int64
	evicted            bool // the embedded reader reads from the bucket
	moves              int
}

// maxMoves limits how often a blob may move between the disk and the bucket during one read.
const maxMoves = 4

func (r *movingReader) open(rec *format.Record, offset int64) {
	r.evicted = rec.Evicted != nil
	if r.evicted {
		r.BlobReader = r.store.bucket.Open(r.ctx, r.digest, rec, offset, r.end-offset)
		return
	}
	r.store.bucket.Used(r.digest, rec.Size(), false)
	r.BlobReader = r.store.records.Reader(r.ctx, rec, offset, r.end-offset)
}

// reopen handles an error of the embedded reader. If the reader failed because the blob's content
// has moved, reopen replaces it with a reader of the new location, at the same offset. Any other
// error is returned unchanged.
func (r *movingReader) reopen(failure error) error {
	if !errors.Is(failure, store.ErrEvicted) {
		return failure
	}
	// Give up if the content has moved too often. Also give up if the failed reader has already
	// returned bytes from the bucket. An object is verified only when it is read to its end, so
	// those bytes could never be verified.
	r.moves++
	if r.moves > maxMoves || r.evicted && r.offset > r.start {
		return fmt.Errorf("%w: the object of %s was replaced during the download", ErrBucketUnavailable, r.digest)
	}
	rec, err := r.store.records.Read(kv.AsOf(r.ctx, time.Now()), db.BlobKey(r.digest))
	if err != nil {
		return err
	}
	if !db.Visible(rec) && !db.Revivable(rec) {
		return fmt.Errorf("%s: %w", r.digest, ErrBlobUnknown)
	}
	_ = r.Close() // The old reader has already failed, so ignore this error.
	// Read the range from its start again, and discard the bytes that were already returned,
	// because only a whole object can be verified against its digest.
	r.open(rec, r.start)
	_, err = io.CopyN(io.Discard, r.BlobReader, r.offset-r.start)
	return r.reopen(err)
}

func (r *movingReader) Read(p []byte) (int, error) {
	for {
		n, err := r.BlobReader.Read(p)
		r.offset += int64(n)
		if n > 0 || err == nil {
			return n, err
		}
		if err := r.reopen(err); err != nil {
			return 0, err
		}
	}
}

func (r *movingReader) WriteTo(w io.Writer) (total int64, err error) {
	for {
		n, err := r.BlobReader.WriteTo(w)
		r.offset = r.offset + n
		total = total + n
		if err == nil {
			return total, nil
		}
		if err := r.reopen(err); err != nil {
			return total, err
		}
	}
}

// Reload copies the content of an evicted blob from the bucket back to the disk, and returns the
// blob's size. It does nothing and returns 0 if the blob is not evicted.
func (s *Store) Reload(ctx context.Context, d digest.Digest) (size int64, err error) {
	rec, err := s.records.Read(ctx, db.BlobKey(d))
	if err != nil {
		return 0, err
	}
	if !rec.Exists() || rec.Evicted == nil {
		return 0, nil
	}
	r := s.ReadRecord(ctx, d, rec, 0, -1) // The reader verifies the digest.
	defer r.Close()
	return rec.Size(), s.replaceContent(ctx, *rec, r, func(next *format.Record) error {
		return s.records.Replace(ctx, next, rec)
	})
}

// replaceContent copies r to the disk. It then calls commit to store next with that content.
func (s *Store) replaceContent(ctx context.Context, next format.Record, r io.Reader, commit func(*format.Record) error) (err error) {
	w := s.records.NewWriter(ctx, next.Name)
	defer func() {
		if err != nil {
			w.Abandon()
		}
	}()
	if _, err := w.ReadFrom(r); err != nil {
		return err
	}
	if next.Content, next.Inline, err = w.Flush(ctx); err != nil {
		return err
	}
	next.Evicted = nil
	return commit(&next)
}

// EachBlobRecord calls f for the record of each blob, in any state. It scans all records of the
// first group only, so it is meant for a single server or a cluster, which have just one group.
func (s *Store) EachBlobRecord(ctx context.Context, f func(digest.Digest, *format.Record) error) error {
	return s.records.Each(ctx, func(rec *format.Record) error {
		if d, ok := strings.CutPrefix(rec.Name, db.BlobKey("")); ok && CheckDigest(digest.Digest(d)) == nil {
			return f(digest.Digest(d), rec)
		}
		return nil
	})
}
