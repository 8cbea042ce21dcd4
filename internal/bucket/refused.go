package bucket

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// minArchivedSize is the size in bytes up to which the lifecycle rules of AWS skip an object by
// default.
const minArchivedSize = 128 << 10

var (
	backupArchived   = problem.Define("backup-archived", problem.Warning)
	backupUnreadable = problem.Define("backup-unreadable", problem.Warning)
)

// refusal is the bucket's lasting refusal or failure to return a blob.
type refusal struct {
	blob digest.Digest
	err  error
}

// refusalProblems reads from the blob that a lifecycle rule would archive first, among those with a
// hexadecimal prefix. A refused blob is checked again instead, so that the problem does not come
// and go with the sample.
func (b *Backup) refusalProblems(ctx context.Context, u *uploader, prefix string) []problem.Problem {
	if known := b.refused.Load(); known != nil {
		b.probeBlob(ctx, known.blob)
	}
	if b.refused.Load() == nil {
		if oldest := u.oldestLargeBlob(prefix); oldest != "" {
			b.probeBlob(ctx, oldest)
		}
	}
	switch refused := b.refused.Load(); {
	case refused == nil:
		return nil
	case errors.Is(refused.err, s3.ErrArchived):
		return []problem.Problem{backupArchived.New(
			fmt.Sprintf("Layers in %s are archived, such as %s, so their images cannot be restored.", b.bucket, refused.blob),
			"Remove the lifecycle rule, and move the objects back to a storage class that can be read at once.")}
	case errors.Is(refused.err, s3.ErrUnreadable):
		return []problem.Problem{backupUnreadable.New(
			fmt.Sprintf("Images cannot be restored, because %v.", refused.err),
			`Let the S3 server heal the object. If it is lost permanently, delete it, run "bucket sync" and "repair", and push any images that they name.`)}
	default:
		return []problem.Problem{backupUnreadable.New(
			fmt.Sprintf("The bucket refuses to return layers, such as %s, so their images cannot be restored: %v.", refused.blob, refused.err),
			"Let the registry read the objects again, by correcting its permissions or enabling the encryption key.")}
	}
}

// probeBlob reads from a blob's newest object, and updates b.refused. A blob without an object is
// not refused, because checkObjects reports those. Other failures prove nothing.
func (b *Backup) probeBlob(ctx context.Context, d digest.Digest) {
	objects, err := b.bucket.ObjectsOf(ctx, d)
	if err != nil {
		return
	}
	if len(objects) > 0 {
		newest := slices.MaxFunc(objects, func(x, y s3.Object) int { return x.Modified.Compare(y.Modified) })
		err = s3.Probe(ctx, b.bucket, newest.Key)
	}
	if err == nil {
		b.refused.Store(nil)
	}
	b.noteRefusal(d, err)
}

// noteRefusal remembers an error from reading a blob, if it may last.
func (b *Backup) noteRefusal(d digest.Digest, err error) {
	if errors.Is(err, s3.ErrRefused) || errors.Is(err, s3.ErrUnreadable) {
		b.refused.Store(&refusal{d, err})
	}
}

// oldestLargeBlob returns the oldest blob above minArchivedSize whose digest has a hexadecimal
// prefix, or "".
func (u *uploader) oldestLargeBlob(prefix string) (oldest digest.Digest) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.inventory == nil {
		return ""
	}
	uploaded := int64(math.MaxInt64)
	for key, object := range u.inventory.blobs.all {
		if !key.isSHA256() || object.size <= minArchivedSize || object.uploaded >= uploaded {
			continue
		}
		if encoded := hex.EncodeToString(key.sum[:]); strings.HasPrefix(encoded, prefix) {
			oldest = digest.NewDigestFromEncoded(digest.SHA256, encoded)
			uploaded = object.uploaded
		}
	}
	return oldest
}
