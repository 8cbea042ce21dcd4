package bucket

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	defaultPartSize = 8 << 20 // must fit into a quarter of smallMemory; see memory.Scale
	maxParts        = 10_000  // the maximum number of parts in an S3 multipart upload
	// smallMemory limits the total buffer memory of all single-request uploads, and largeMemory
	// limits the total buffer memory of all multipart uploads, in bytes.
	smallMemory = 32 << 20
	largeMemory = 64 << 20
	// maxResumable limits how many unfinished multipart uploads are remembered.
	maxResumable = 16
)

// uploadsRecord lists the unfinished multipart uploads.
const uploadsRecord state.Key[[]s3.Upload] = "bucket:uploads"

// errMismatch means that the stored content of a blob does not match its digest.
var errMismatch = errors.New("the content does not match its digest")

// blobWriter copies blobs to the bucket. It creates a blob's object only after it has verified the
// content against the digest.
type blobWriter struct {
	store        *images.Store
	bucket       *layout.Bucket
	partSize     int64
	small, large *semaphore.Weighted
	buffers      sync.Pool // of *[]byte, each for one part of a multipart upload
}

func newBlobWriter(store *images.Store, bucket *layout.Bucket, partSize int64) *blobWriter {
	return &blobWriter{
		store: store, bucket: bucket, partSize: partSize,
		small: semaphore.NewWeighted(memory.Scale(smallMemory)), large: semaphore.NewWeighted(memory.Scale(largeMemory)),
	}
}

// Upload reads a blob through its record rec, and stores the content in the bucket under a new key.
func (w *blobWriter) Upload(ctx context.Context, d digest.Digest, rec *format.Record) error {
	r := w.store.ReadRecord(ctx, d, rec, 0, -1)
	defer r.Close()
	if rec.Size() > w.partSize {
		return w.writeLarge(ctx, d, r, rec.Size())
	}
	if err := w.small.Acquire(ctx, rec.Size()); err != nil {
		return err
	}
	defer w.small.Release(rec.Size())
	content := make([]byte, rec.Size())
	if _, err := io.ReadFull(r, content); err != nil {
		return err
	}
	if d.Algorithm().FromBytes(content) != d {
		return errMismatch
	}
	return w.bucket.Put(ctx, w.bucket.NewBlobKey(d), content)
}

// writeLarge writes a blob with a multipart upload. If the upload is interrupted, a later call can
// resume it, even in another process.
func (w *blobWriter) writeLarge(ctx context.Context, d digest.Digest, r io.Reader, size int64) error {
	u, stored, err := w.resume(ctx, d)
	if err != nil {
		return err
	}
	verifier := d.Verifier()
	etags, err := w.writeParts(ctx, u, stored, io.TeeReader(r, verifier), size)
	if err == nil && !verifier.Verified() {
		err = errMismatch
	}
	switch {
	case err == nil:
		if err := w.bucket.FinishUpload(ctx, u, etags); err != nil {
			return err
		}
	case errors.Is(err, errMismatch), images.IsLost(err), errors.Is(err, images.ErrBlobUnknown):
		_ = w.bucket.AbortUpload(ctx, u) // If this fails, the daily cleanup aborts the upload.
	default:
		return err
	}
	// The upload is finished or aborted, so remove it from the stored list of unfinished uploads.
	// Ignore a failure, because a leftover entry only costs one extra request later.
	_ = w.remember(ctx, d, nil)
	return err
}

// resume returns the unfinished multipart upload of a blob, with the ETags of the parts that were
// already sent. If there is no upload to resume, it starts a new one.
func (w *blobWriter) resume(ctx context.Context, d digest.Digest) (s3.Upload, map[int]string, error) {
	known, err := uploadsRecord.Load(ctx, w.store)
	if err != nil {
		return s3.Upload{}, nil, err
	}
	if i := slices.IndexFunc(known.Value, isUploadOf(d)); i >= 0 {
		if stored, err := w.bucket.Parts(ctx, known.Value[i]); err == nil || ctx.Err() != nil {
			return known.Value[i], stored, err
		}
		// The old upload cannot be resumed, so start a new one. Servers report an unknown upload ID
		// in different ways, so every error is treated as that case. If the bucket is merely
		// unreachable, StartUpload fails too, and the old upload stays on record for the next
		// attempt.
	}
	u, err := w.bucket.StartUpload(ctx, w.bucket.NewBlobKey(d))
	if err == nil {
		err = w.remember(ctx, d, &u)
	}
	return u, nil, err
}

func isUploadOf(d digest.Digest) func(s3.Upload) bool {
	return func(u s3.Upload) bool { return layout.BlobDigest(u.Key) == d }
}

// remember stores the unfinished multipart upload of a blob in the registry's records, or removes
// the blob's entry if u is nil. The registry keeps its own list because MinIO cannot list uploads
// by prefix.
func (w *blobWriter) remember(ctx context.Context, d digest.Digest, u *s3.Upload) error {
	_, err := uploadsRecord.Update(ctx, w.store, func(uploads *[]s3.Upload) error {
		*uploads = slices.DeleteFunc(*uploads, isUploadOf(d))
		if u != nil {
			*uploads = append((*uploads)[max(0, len(*uploads)+1-maxResumable):], *u)
		}
		return nil
	})
	return err
}

// writeParts reads the parts of a multipart upload from r in order, sends several at once, and
// returns their ETags. The map stored holds the ETags of the parts that an earlier attempt has
// sent. Such a part is skipped if its ETag equals the MD5 of its content. With some kinds of
// server-side encryption, ETags are not MD5 sums, so all parts are sent again.
func (w *blobWriter) writeParts(ctx context.Context, u s3.Upload, stored map[int]string, r io.Reader, size int64) ([]string, error) {
	partSize := max(w.partSize, (size+maxParts-1)/maxParts)
	etags := make([]string, (size+partSize-1)/partSize)
	reserved := min(partSize, memory.Scale(largeMemory))
	var reading sync.Mutex
	next := 0
	return etags, w.bucket.Each(ctx, len(etags), func(ctx context.Context, _ int) error {
		if err := w.large.Acquire(ctx, reserved); err != nil {
			return err
		}
		defer w.large.Release(reserved)
		buffer, _ := w.buffers.Get().(*[]byte)
		if buffer == nil || int64(len(*buffer)) != partSize {
			buffer = new(make([]byte, partSize))
		}
		reading.Lock()
		i := next
		next++
		content := (*buffer)[:min(partSize, size-int64(i)*partSize)]
		_, err := io.ReadFull(r, content)
		reading.Unlock()
		if err != nil {
			return err
		}
		etags[i] = stored[i+1]
		if etags[i] == "" || etags[i] != md5Hex(content) {
			etags[i], err = w.bucket.PutPart(ctx, u, i+1, content)
		}
		if err == nil { // Reuse the buffer only on success; after a failure, the HTTP client may still be reading it.
			w.buffers.Put(buffer)
		}
		return err
	})
}

func md5Hex(content []byte) string {
	sum := md5.Sum(content)
	return hex.EncodeToString(sum[:])
}
