package rootfs

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"math"

	"github.com/opencontainers/go-digest"
)

// Scanned describes a layer that Scan has read.
type Scanned struct {
	DiffID  digest.Digest // of the uncompressed content
	IsEmpty bool          // the content has only zeros, like an archive without entries
}

// ScannedFile is an entry of a layer's archive.
type ScannedFile struct {
	Path      string // absolute and clean
	Size      int64
	IsRegular bool      // it is not a link, a directory, or a device
	Content   io.Reader // valid until the visit returns
}

// Scan reads a layer once, and passes each entry to visit, which must fail only with the errors of
// Content. Unlike ReadLayer, it keeps no entry, so their number is unlimited. Content that is not
// a tar archive, as in many artifacts, has no entries. Any error other than those of blob and ctx
// is a Refusal.
func Scan(ctx context.Context, blob io.Reader, size int64, limits Limits, visit func(ScannedFile) error) (Scanned, error) {
	source := &checkedReader{ctx: ctx, from: blob, left: math.MaxInt64}
	r := layerReader{ctx: ctx, limits: limits, usage: Usage{Compressed: size}}
	scanned, err := r.scan(source, visit)
	if err != nil {
		return Scanned{}, r.explain(source, err)
	}
	return scanned, nil
}

func (r *layerReader) scan(blob io.Reader, visit func(ScannedFile) error) (s Scanned, _ error) {
	unpacked, err := decompress(blob, r.limits.Window)
	if err != nil {
		return s, err
	}
	defer unpacked.Close()
	hash := digest.SHA256.Digester()
	var zeros zeroCheck
	stream := &checkedReader{ctx: r.ctx, from: io.TeeReader(unpacked, io.MultiWriter(hash.Hash(), &zeros)), left: r.usage.maxUnpacked()}
	buffered := bufio.NewReaderSize(stream, bufferSize)
	archive := tar.NewReader(buffered)
	content := &checkedReader{ctx: r.ctx, from: archive, left: r.usage.maxUnpacked()} // limits sparse files
	for isFirst := true; ; isFirst = false {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && isFirst && stream.err == nil {
			break
		}
		if err != nil {
			return s, err
		}
		isRegular := types[header.Typeflag] == Regular && header.Typeflag != tar.TypeXGlobalHeader
		if err := visit(ScannedFile{Path: cleanPath(header.Name), Size: header.Size, IsRegular: isRegular, Content: content}); err != nil {
			return s, err
		}
	}
	if _, err := io.Copy(io.Discard, buffered); err != nil {
		return s, err
	}
	s.DiffID = hash.Digest()
	s.IsEmpty = !zeros.hasOtherByte
	return s, nil
}

// zeroCheck is a writer that notices the first byte that is not zero.
type zeroCheck struct{ hasOtherByte bool }

func (z *zeroCheck) Write(p []byte) (int, error) {
	z.hasOtherByte = z.hasOtherByte || bytes.Count(p, []byte{0}) < len(p)
	return len(p), nil
}
