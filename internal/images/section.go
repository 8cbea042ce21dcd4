package images

import (
	"context"
	"io"
)

// IsLocal reports whether the storage holds the blob's content, as opposed to a bucket or another
// registry. Only such a blob is cheap to read in any order.
func (b *Blob) IsLocal() bool { return !b.IsRemote() && !b.Evicted() }

// Section gives random access to a blob until ctx ends. Each read is a request to the storage.
func (b *Blob) Section(ctx context.Context) *io.SectionReader {
	return io.NewSectionReader(blobReaderAt{ctx, b}, 0, b.Size)
}

type blobReaderAt struct {
	ctx  context.Context //nolint:containedctx // ReadAt has no context.
	blob *Blob
}

func (r blobReaderAt) ReadAt(p []byte, offset int64) (int, error) {
	content := r.blob.Reader(r.ctx, offset, int64(len(p)))
	defer content.Close()
	return io.ReadFull(content, p)
}
