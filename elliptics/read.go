package elliptics

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Record is the result of a read.
type Record struct {
	Data        []byte
	Timestamp   Time
	UserFlags   uint64
	TotalSize   uint64   // size of the whole record, bytes
	RecordFlags uint64   // the record's flags, such as wire.RecordUncommitted
	Checksum    [64]byte // SHA-512 of Data, if the read had the flag wire.IOChecksum
	Group       uint32   // the group it was read from
	pooled      *[]byte
}

// Release returns Data's memory to the pool for other reads. Data must not be used afterwards.
// Calling it is optional.
func (r *Record) Release() {
	putBuffer(r.pooled)
	r.pooled, r.Data = nil, nil
}

// Read returns up to size bytes of a record from offset; size 0 means to the end. The reply is held
// in memory, so use Open for large records. Read tries the groups in order until one succeeds, and
// writes nothing back unless WithWriteBack is set. It can therefore return an old version even
// after a majority of the groups has acknowledged a write; ReadLatest compares the groups.
//
// Errors: ErrNotFound if the record is missing or not committed in some group (see Missing),
// ErrTooBig if offset is at or past the end, ErrTooLarge if the part exceeds Config.MaxReply, and
// ErrChecksum if the part is damaged.
func (s *Session) Read(ctx context.Context, key Key, offset, size uint64) (*Record, error) {
	if len(s.groups) == 1 {
		return s.readGroup(ctx, s.groups[0], key, offset, size, s.ioFlags)
	}
	r, failed, err := s.readFirst(ctx, key, offset, size)
	if err == nil && s.writeBack && offset == 0 {
		s.repairGroups(ctx, r, key, failed)
	}
	return r, err
}

func (s *Session) readGroup(ctx context.Context, group uint32, key Key, offset, size uint64, flags wire.IOFlags) (*Record, error) {
	h, attr := s.readRequest(key, offset, size, flags)
	p, err := s.single(ctx, "read", group, h, &attr, nil)
	if err != nil {
		return nil, err
	}
	return p.read(group, key, size)
}

// readRequest returns the header and the I/O attribute (wire.IOAttr) for a READ request.
func (s *Session) readRequest(key Key, offset, size uint64, flags wire.IOFlags) (wire.Header, wire.IOAttr) {
	return wire.Header{ID: key, Command: wire.CmdRead}, wire.IOAttr{Parent: key, ID: key, Flags: flags, Offset: offset, Size: size}
}

// read decodes the reply to a READ request into a Record. It fails if the reply has more than the
// requested size bytes. A size of 0 requests the rest of the record, so any length is accepted.
func (p *packet) read(group uint32, key Key, size uint64) (*Record, error) {
	if size > 0 && uint64(len(p.body)) > size {
		putBuffer(p.pooled)
		return nil, p.replyError("read", group, key, fmt.Errorf("%w: the reply has %d bytes, but %d were requested", wire.ErrProtocol, len(p.body), size))
	}
	return p.record(group, key)
}

// replyError wraps err with details of the request that the reply belongs to.
func (p *packet) replyError(op string, group uint32, key Key, err error) error {
	return &Error{Op: op, Group: group, Remote: p.remote.name.String(), Key: key, Err: err}
}

// record converts a READ reply to a Record, after checking the key and size in the reply.
func (p *packet) record(group uint32, key Key) (*Record, error) {
	if p.attr.ID != key || p.attr.Size != uint64(len(p.body)) {
		putBuffer(p.pooled)
		return nil, p.replyError("read", group, key, fmt.Errorf("%w: the reply for %s has %d bytes, but its header states %d",
			wire.ErrProtocol, p.attr.ID.Short(), len(p.body), p.attr.Size))
	}
	return &Record{
		Data: p.body, Timestamp: p.attr.Timestamp, UserFlags: p.attr.UserFlags, TotalSize: p.attr.TotalSize,
		RecordFlags: p.attr.RecordFlags, Checksum: p.attr.Parent, Group: group, pooled: p.pooled,
	}, nil
}
