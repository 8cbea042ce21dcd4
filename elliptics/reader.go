package elliptics

import (
	"context"
	"errors"
	"io"
	"math"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// ErrChanged is returned by a Reader whose record no longer has the timestamp or the size that it
// had at Session.Open. Open the record again to read its new version.
var ErrChanged = errors.New("the record has changed since it was opened")

// Reader reads one version of a record of any size. It implements io.ReadSeeker, io.ReaderAt, and
// io.WriterTo, and needs no Close. Only ReadAt and Size are safe for concurrent use.
//
// Each read sends at least one request, so wrap the Reader in a large bufio.Reader for small reads.
// If a request fails, the Reader tries the session's other groups that have the same version.
//
// Reads fail with ErrChanged if the record's timestamp or size has changed, and with ErrNotFound if
// it was removed or is uncommitted. They cannot detect a write that keeps both timestamp and size.
type Reader struct{ section *io.SectionReader }

// Open returns a Reader for the record in the first group that has it, and fails as Read does. That
// version may be outdated; to open the newest one, use the groups that LookupLatest returns. ctx
// also applies to all reads of the Reader.
func (s *Session) Open(ctx context.Context, key Key) (*Reader, error) {
	// Unlike a lookup, a read also finds an empty record.
	first, _, err := s.readFirst(ctx, key, 0, 1)
	if err != nil {
		return nil, err
	}
	first.Release()
	if first.TotalSize > math.MaxInt64 {
		return nil, &Error{Op: "read", Group: first.Group, Key: key, Err: ErrProtocol}
	}
	v := &recordVersion{ctx: ctx, session: s, key: key, group: first.Group, timestamp: first.Timestamp, size: first.TotalSize}
	return &Reader{io.NewSectionReader(v, 0, int64(v.size))}, nil
}

// Size returns the size of the record in bytes.
func (r *Reader) Size() int64 { return r.section.Size() }

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) { return r.section.Read(p) }

// ReadAt implements io.ReaderAt.
func (r *Reader) ReadAt(p []byte, offset int64) (int, error) { return r.section.ReadAt(p, offset) }

// Seek implements io.Seeker.
func (r *Reader) Seek(offset int64, whence int) (int64, error) { return r.section.Seek(offset, whence) }

// WriteTo implements io.WriterTo, so that io.Copy requests up to DefaultChunk bytes at a time.
func (r *Reader) WriteTo(w io.Writer) (int64, error) {
	buffer := make([]byte, max(1, min(r.Size(), DefaultChunk)))
	// Hide any ReadFrom method of w, which would use a small buffer of its own.
	return io.CopyBuffer(struct{ io.Writer }{w}, r.section, buffer)
}

// recordVersion is the version of a record that Session.Open has found.
type recordVersion struct {
	ctx       context.Context
	session   *Session
	key       Key
	group     uint32
	timestamp Time
	size      uint64
}

// ReadAt fills p, which must lie within the record.
func (v *recordVersion) ReadAt(p []byte, offset int64) (n int, _ error) {
	partSize := int(max(1, min(DefaultChunk, v.session.client.cfg.MaxReply-wire.IOAttrSize)))
	for n < len(p) {
		part := p[n:min(n+partSize, len(p))]
		if err := v.readPart(part, uint64(offset)+uint64(n)); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// readPart fills p from any group. It returns only the error of v.group, because the other groups
// may never have had this version.
func (v *recordVersion) readPart(p []byte, offset uint64) error {
	err := v.readGroup(v.group, p, offset)
	if err == nil || errors.Is(err, ErrChanged) {
		return err
	}
	for _, group := range v.session.groups {
		if group != v.group && v.readGroup(group, p, offset) == nil {
			return nil
		}
	}
	return err
}

func (v *recordVersion) readGroup(group uint32, p []byte, offset uint64) error {
	fail := func(cause error) error { return &Error{Op: "read", Group: group, Key: v.key, Err: cause} }
	part, err := v.session.readGroup(v.ctx, group, v.key, offset, uint64(len(p)), v.session.ioFlags)
	if errors.Is(err, ErrTooBig) { // The record has shrunk.
		return fail(ErrChanged)
	}
	if err != nil {
		return err
	}
	defer part.Release()
	if part.Timestamp != v.timestamp || part.TotalSize != v.size {
		return fail(ErrChanged)
	}
	if len(part.Data) != len(p) {
		return fail(io.ErrUnexpectedEOF)
	}
	copy(p, part.Data)
	return nil
}
