package elliptics

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Write is a write request.
type Write struct {
	// Data holds the pieces to write, in order. They are sent without copying and must not change
	// before the call returns.
	Data   [][]byte
	Offset uint64 // the position in the record at which Data is written; 0 for appends
	// Flags select the kind of write. Without flags, Data overwrites the record starting at Offset,
	// and the record is truncated at the end of Data.
	Flags IOFlags
	// Num is a size in bytes. With wire.IOPrepare it is the size to reserve, and with wire.IOCommit
	// it is the final size of the record.
	Num uint64
	// IfChecksum makes the write a compare-and-swap. The write fails with ErrConflict in each group
	// where the SHA-512 of the stored record differs from this value. An empty record has a
	// checksum of all zeros. In a group that does not have the record, the write succeeds whatever
	// the value is.
	IfChecksum *[64]byte
	// Timestamp is the record's timestamp. Zero means the session's timestamp or, if that is zero
	// too, the time of the call.
	Timestamp Time
	// UserFlags are the record's user flags. Zero means the session's user flags.
	UserFlags uint64
	// Lifetime is how many seconds the record stays in the server's memory cache. It applies only
	// with the flag wire.IOCache.
	Lifetime uint64
	// Checksum asks the server to return the SHA-512 of the record after the write. To compute it,
	// the server reads the entire record.
	Checksum bool
	// UseReserve lets the write use the disk space that an embedded node keeps in reserve, so that
	// it succeeds even on a full disk. It is meant for writes that are part of an operation that
	// frees space, such as a deletion. dnet_ioserv ignores this field.
	UseReserve bool
	// Reclaim lets a write with UseReserve use more of the reserved disk space. Set it only for
	// operations that free space immediately, such as garbage collection. A deletion that can still
	// be undone does not qualify.
	Reclaim bool
}

// Write sends a write to all groups in parallel and returns when each has replied, failed or timed
// out. It returns an error if too few groups succeeded for the checker. A write that failed in some
// groups may have been executed in others, and one that timed out may still be executed: see Retry.
func (s *Session) Write(ctx context.Context, key Key, w Write) ([]GroupResult, error) {
	h, attr := s.writeRequest(key, &w)
	return s.inAllGroups(ctx, "write", key, func(g uint32) (FileInfo, error) {
		return s.writeGroup(ctx, g, h, attr, w.Data)
	})
}

// writeRequest returns the header and the I/O attribute (wire.IOAttr) for a WRITE request.
func (s *Session) writeRequest(key Key, w *Write) (wire.Header, wire.IOAttr) {
	attr := wire.IOAttr{
		ID: key, Start: w.Lifetime, Num: w.Num, Timestamp: w.Timestamp, UserFlags: w.UserFlags,
		Flags: w.Flags | s.ioFlags, Offset: w.Offset,
	}
	if w.IfChecksum != nil {
		attr.Parent = *w.IfChecksum
		attr.Flags |= wire.IOCompareAndSwap
	}
	if attr.Timestamp.IsZero() {
		attr.Timestamp = s.timestamp
	}
	if attr.Timestamp.IsZero() {
		attr.Timestamp = now()
	}
	if attr.UserFlags == 0 {
		attr.UserFlags = s.userFlags
	}
	h := wire.Header{ID: key, Command: wire.CmdWrite}
	if w.Checksum {
		h.Flags |= wire.FlagChecksum
	}
	if w.UseReserve {
		h.Flags |= wire.FlagUseReserve
	}
	if w.Reclaim {
		h.Flags |= wire.FlagReclaim
	}
	return h, attr
}

func (s *Session) writeGroup(ctx context.Context, group uint32, h wire.Header, attr wire.IOAttr, data [][]byte) (info FileInfo, err error) {
	attr.Size = dataSize(data)
	p, err := s.single(ctx, "write", group, h, &attr, data)
	if err != nil {
		return info, err
	}
	return p.written(group, &attr)
}

func dataSize(data [][]byte) (n uint64) {
	for _, d := range data {
		n += uint64(len(d))
	}
	return n
}

// written decodes the server's reply to a write request.
func (p *packet) written(group uint32, attr *wire.IOAttr) (info FileInfo, err error) {
	if attr.Flags&wire.IOWriteNoFileInfo != 0 {
		return info, nil
	}
	return p.fileInfo("write", group)
}

// now returns the current time, truncated to microseconds, which is the precision of the C++
// client's timestamps.
func now() Time { return wire.TimeOf(time.Now().Truncate(time.Microsecond)) }

func (p *packet) fileInfo(op string, group uint32) (info FileInfo, err error) {
	err = info.Decode(p.body)
	putBuffer(p.pooled)
	if err != nil {
		err = p.replyError(op, group, p.header.ID, err)
	}
	return info, err
}

// WriteData creates or replaces a record. The data may be empty. An empty record can be read, but a
// lookup may not find it.
func (s *Session) WriteData(ctx context.Context, key Key, data []byte) ([]GroupResult, error) {
	w := Write{Data: [][]byte{data}}
	// These flags of a session select a kind of write that does not replace the record.
	const partial = wire.IOAppend | wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite
	if len(data) == 0 && s.ioFlags&partial == 0 {
		w.Flags = emptyRecordFlags
	}
	return s.Write(ctx, key, w)
}

// emptyRecordFlags store an empty record. Servers ignore or refuse an ordinary write of no data.
const emptyRecordFlags = wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite

// Append appends to a record, or creates it. It is not idempotent: an append that timed out may
// have been executed.
func (s *Session) Append(ctx context.Context, key Key, data []byte) ([]GroupResult, error) {
	return s.Write(ctx, key, Write{Data: [][]byte{data}, Flags: wire.IOAppend})
}

// Prepare starts a record that is written in several parts. It allocates reserve bytes, writes the
// first data at offset, and leaves the record invisible until Commit. An existing record becomes
// invisible too.
func (s *Session) Prepare(ctx context.Context, key Key, data []byte, offset, reserve uint64) ([]GroupResult, error) {
	return s.Write(ctx, key, Write{Data: [][]byte{data}, Offset: offset, Num: reserve, Flags: wire.IOPrepare | wire.IOPlainWrite})
}

// PlainWrite writes a part of a prepared record.
func (s *Session) PlainWrite(ctx context.Context, key Key, data []byte, offset uint64) ([]GroupResult, error) {
	return s.Write(ctx, key, Write{Data: [][]byte{data}, Offset: offset, Num: offset + uint64(len(data)), Flags: wire.IOPlainWrite})
}

// Commit completes a record that Prepare has started, and makes it visible. It writes data, which
// may be empty, at offset, and sets the record's final size to size. Every byte up to that size
// must have been written, and the size must not exceed what Prepare has reserved.
func (s *Session) Commit(ctx context.Context, key Key, data []byte, offset, size uint64) ([]GroupResult, error) {
	return s.Write(ctx, key, Write{Data: [][]byte{data}, Offset: offset, Num: size, Flags: wire.IOCommit | wire.IOPlainWrite})
}

// Remove deletes a record from all groups. In a group that does not have the record, the removal
// fails with ErrNotFound. Elliptics keeps no tombstones: an unreachable group keeps the record.
func (s *Session) Remove(ctx context.Context, key Key) ([]GroupResult, error) {
	return s.inAllGroups(ctx, "remove", key, func(g uint32) (FileInfo, error) {
		attr := wire.IOAttr{Parent: key, ID: key, Flags: s.ioFlags}
		_, err := s.single(ctx, "remove", g, wire.Header{ID: key, Command: wire.CmdDel}, &attr, nil)
		return FileInfo{}, err
	})
}
