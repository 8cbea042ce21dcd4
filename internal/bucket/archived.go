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

var backupArchived = problem.Define("backup-archived", problem.Warning)

// archiveProblems reads from the blob that a lifecycle rule would archive first, among those with a
// hexadecimal prefix. An archived blob is checked again instead, so that the problem does not come
// and go with the sample.
func (b *Backup) archiveProblems(ctx context.Context, u *uploader, prefix string) []problem.Problem {
	if known := b.archived.Load(); known != nil && b.probeBlob(ctx, *known) == nil {
		b.archived.Store(nil)
	}
	if b.archived.Load() == nil {
		oldest := u.oldestLargeBlob(prefix)
		if oldest != "" && errors.Is(b.probeBlob(ctx, oldest), s3.ErrArchived) {
			b.archived.Store(&oldest)
		}
	}
	archived := b.archived.Load()
	if archived == nil {
		return nil
	}
	return []problem.Problem{backupArchived.New(
		fmt.Sprintf("Layers in %s are archived, such as %s, so their images cannot be restored.", b.bucket, *archived),
		"Remove the lifecycle rule, and move the objects back to a storage class that can be read at once.")}
}

// probeBlob reads from a blob's newest object. A blob without an object is not an error, because
// checkObjects reports those.
func (b *Backup) probeBlob(ctx context.Context, d digest.Digest) error {
	objects, err := b.bucket.ObjectsOf(ctx, d)
	if len(objects) == 0 || err != nil {
		return err
	}
	newest := slices.MaxFunc(objects, func(x, y s3.Object) int { return x.Modified.Compare(y.Modified) })
	return s3.Probe(ctx, b.bucket, newest.Key)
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
