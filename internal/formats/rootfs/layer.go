package rootfs

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
)

// Type is the type of an entry.
type Type byte

// These are the types. Merge resolves hard links, so its result has none.
const (
	Regular Type = iota
	Directory
	Symlink
	CharDevice
	BlockDevice
	FIFO
	hardLink
)

func (t Type) String() string {
	return [...]string{"file", "directory", "symlink", "character device", "block device", "fifo", "hard link"}[t]
}

// types maps tar's flags to types. Like tar, ReadLayer treats other flags as regular files.
var types = map[byte]Type{
	tar.TypeDir: Directory, tar.TypeSymlink: Symlink, tar.TypeChar: CharDevice, tar.TypeBlock: BlockDevice, tar.TypeFifo: FIFO, tar.TypeLink: hardLink,
}

// Entry is an entry of a layer's archive.
type Entry struct {
	path         string // absolute and clean
	Link         string // the target of a link
	size         int64
	content      contentHash // for a device, the hash of its numbers
	capability   [8]byte     // the hash of the attribute security.capability, if there is one
	UID, GID     uint32
	Mode         uint16 // the permissions, with the setuid, setgid, and sticky bits
	Type         Type
	isZeroDevice bool // the character device 0:0, which overlayfs takes for a whiteout
}

// contentHash is the start of a SHA-256 hash. It is cut to save memory.
type contentHash [24]byte

// Layer lists the entries of a layer in the order of its archive.
type Layer []Entry

// bufferSize is the most content that is processed between two checks of the context.
const bufferSize = 32 << 10

// ReadLayer lists a tar archive that is plain, or compressed with gzip or zstd. size is the length
// of blob. ReadLayer calls account after each entry, and fails with its error. Any error other than
// those of account, blob, and ctx is a Refusal.
func ReadLayer(ctx context.Context, blob io.Reader, size int64, limits Limits, account func(Usage) error) (Layer, error) {
	source := &checkedReader{ctx: ctx, from: blob, left: math.MaxInt64}
	r := layerReader{ctx: ctx, limits: limits, usage: Usage{Compressed: size}}
	var accountErr error
	layer, err := r.read(source, func() error { accountErr = account(r.usage); return accountErr })
	if err == nil || accountErr != nil {
		return layer, err
	}
	return nil, r.explain(source, err)
}

// explain returns the cause of a failed read from source.
func (r *layerReader) explain(source *checkedReader, err error) error {
	_, isRefusal := errors.AsType[Refusal](err)
	switch {
	case isRefusal:
		return err
	case r.ctx.Err() != nil:
		return r.ctx.Err()
	case source.err != nil:
		return source.err
	case errors.Is(err, errTooLong):
		return r.usage.refuseUnpacked()
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return refuse("it needs a zstd window of more than %s", humanize.IBytes(uint64(r.limits.Window)))
	}
	return refuse("it is damaged, or is not a tar archive that is plain or compressed with gzip or zstd (%v)", err)
}

type layerReader struct {
	ctx    context.Context
	limits Limits
	usage  Usage
}

func (r *layerReader) read(blob io.Reader, account func() error) (layer Layer, _ error) {
	unpacked, err := decompress(blob, r.limits.Window)
	if err != nil {
		return nil, err
	}
	defer unpacked.Close()
	// The stream has its own limit, because extended headers and padding belong to no file.
	stream := &checkedReader{ctx: r.ctx, from: unpacked, left: r.usage.maxUnpacked()}
	archive := tar.NewReader(stream)
	// The holes of sparse files bypass the stream.
	content := &checkedReader{ctx: r.ctx, from: archive, left: math.MaxInt64}
	buffer := make([]byte, bufferSize)
	hash := sha256.New()
	sum := make([]byte, 0, sha256.Size)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, stream) // verifies the checksum at the end
			return layer, err
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag == tar.TypeXGlobalHeader {
			continue
		}
		e, err := r.entryOf(header)
		if err != nil {
			return nil, err
		}
		if err := account(); err != nil {
			return nil, err
		}
		hash.Reset()
		if e.Type == CharDevice || e.Type == BlockDevice {
			_, _ = fmt.Fprint(hash, header.Devmajor, header.Devminor)
			e.isZeroDevice = e.Type == CharDevice && header.Devmajor == 0 && header.Devminor == 0
		}
		if _, err := io.CopyBuffer(hash, content, buffer); err != nil {
			return nil, err
		}
		e.content = contentHash(hash.Sum(sum))
		layer = append(layer, e)
	}
}

// entryOf converts a header, and checks the limits before any of its content is read.
func (r *layerReader) entryOf(header *tar.Header) (Entry, error) {
	if max(len(header.Name), len(header.Linkname)) > maxName {
		return Entry{}, refuse("it has a name of more than %s", humanize.IBytes(maxName))
	}
	e := Entry{path: cleanPath(header.Name), Type: types[header.Typeflag], Mode: uint16(header.Mode & 0o7777), UID: uint32(header.Uid), GID: uint32(header.Gid)}
	if capability := header.PAXRecords["SCHILY.xattr.security.capability"]; capability != "" {
		sum := sha256.Sum256([]byte(capability))
		copy(e.capability[:], sum[:])
	}
	switch e.Type {
	case Regular:
		e.size = header.Size
	case Symlink:
		e.Link = strings.Clone(header.Linkname) // The original keeps its whole extended header alive.
	case hardLink:
		e.Link = cleanPath(header.Linkname)
	}
	r.usage.Add(Usage{Entries: 1, NameBytes: int64(len(e.path) + len(e.Link)), Unpacked: min(e.size, r.usage.maxUnpacked()+1)})
	return e, r.limits.Check(r.usage)
}

// cleanPath returns an absolute path, which shares no memory with a longer string.
func cleanPath(name string) string { return strings.Clone(path.Clean("/" + name)) }

// decompress recognizes the compression by its magic number, as container runtimes do, because
// some clients declare the wrong media type.
func decompress(blob io.Reader, window int64) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(blob, bufferSize)
	magic, err := buffered.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	isSkippableFrame := len(magic) == 4 && magic[0]&0xf0 == 0x50 && string(magic[1:]) == "\x2a\x4d\x18"
	switch {
	case bytes.HasPrefix(magic, []byte("\x1f\x8b\x08")):
		return gzip.NewReader(buffered)
	case string(magic) == "\x28\xb5\x2f\xfd", isSkippableFrame:
		decoder, err := zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(uint64(window)))
		if err != nil {
			return nil, err
		}
		return decoder.IOReadCloser(), nil
	}
	return io.NopCloser(buffered), nil
}

var errTooLong = errors.New("the stream is too long")

// checkedReader reads as bulk work, and fails once its context has ended or it has read too much.
type checkedReader struct {
	ctx  context.Context
	from io.Reader
	left int64
	err  error // the last error of from, except for io.EOF
}

func (r *checkedReader) Read(p []byte) (int, error) {
	if err := yield(r.ctx); err != nil {
		return 0, err
	}
	if r.left < 0 {
		return 0, errTooLong
	}
	n, err := r.from.Read(p)
	r.left -= int64(n)
	if err != nil && err != io.EOF { // A failure may wrap io.EOF, as for a closed connection.
		r.err = err
	}
	return n, err
}

func yield(ctx context.Context) error {
	bulk.Yield(ctx)
	return ctx.Err()
}
