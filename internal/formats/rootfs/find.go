package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
)

// ReadFirst returns up to maxBytes of a layer's first regular file that has one of the given
// absolute names. It fails with fs.ErrNotExist if there is none. size is the length of blob.
func ReadFirst(ctx context.Context, blob io.Reader, size, maxBytes int64, names ...string) ([]byte, error) {
	unpacked, err := decompress(blob, DefaultLimits().Window)
	if err != nil {
		return nil, err
	}
	defer unpacked.Close()
	archive := tar.NewReader(&checkedReader{ctx: ctx, from: unpacked, left: Usage{Compressed: size}.maxUnpacked()})
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil, fs.ErrNotExist
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag == tar.TypeReg && slices.Contains(names, path.Join("/", header.Name)) {
			return io.ReadAll(io.LimitReader(archive, maxBytes))
		}
	}
}
