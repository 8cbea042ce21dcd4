package wire

import "time"

// IOAttrSize is the length of an encoded IOAttr in bytes.
const IOAttrSize = 208

// IOFlags are the flags of a storage request inside its IOAttr.
type IOFlags uint32

// These are the flags of IOAttr.
const (
	IOAppend              IOFlags = 1 << 1  // WRITE: append at the end of the record
	IOPrepare             IOFlags = 1 << 4  // WRITE: reserve IOAttr.Num bytes for a record that is written in steps
	IOCommit              IOFlags = 1 << 5  // WRITE: make a prepared record visible
	IOOverwrite           IOFlags = 1 << 7  // has no effect since Elliptics 2.26
	IONoChecksum          IOFlags = 1 << 8  // WRITE: store without checksum; READ: do not verify
	IOPlainWrite          IOFlags = 1 << 9  // WRITE: write a part of a record between its IOPrepare and its IOCommit
	IOCache               IOFlags = 1 << 10 // use and fill the server's memory cache
	IOCacheOnly           IOFlags = 1 << 11 // use only the server's memory cache, never its disk
	IOCacheRemoveFromDisk IOFlags = 1 << 12 // WRITE: when the cache entry expires, delete the record from disk too
	IOCompareAndSwap      IOFlags = 1 << 13 // WRITE: refuse unless the SHA-512 of the stored record equals IOAttr.Parent
	IOChecksum            IOFlags = 1 << 14 // READ: put the SHA-512 of the returned bytes into the reply's IOAttr.Parent
	IOWriteNoFileInfo     IOFlags = 1 << 14 // WRITE: reply with an acknowledgement only
	IOCASTimestamp        IOFlags = 1 << 15 // WRITE: refuse a timestamp older than the record's
	IONoCache             IOFlags = 1 << 28 // skip the cache
)

// Record flags reported by servers.
const (
	RecordRemoved     uint64 = 1 << 0
	RecordNoChecksum  uint64 = 1 << 1
	RecordAppended    uint64 = 1 << 4
	RecordExtHeader   uint64 = 1 << 6
	RecordUncommitted uint64 = 1 << 7
	RecordChunkedCsum uint64 = 1 << 8
)

// Time is a timestamp of the protocol. For a WRITE, servers store the timestamp that the client has
// sent, and never replace it with their own time.
type Time struct {
	Sec  uint64
	Nsec uint64
}

// TimeOf converts a time.Time to a protocol timestamp. A time before 1970 becomes the zero Time.
func TimeOf(t time.Time) Time {
	if t.Unix() < 0 {
		return Time{}
	}
	return Time{Sec: uint64(t.Unix()), Nsec: uint64(t.Nanosecond())}
}

// Time converts the protocol timestamp to a time.Time in UTC.
func (t Time) Time() time.Time { return time.Unix(int64(t.Sec), int64(t.Nsec)).UTC() }

// IsZero reports whether t is the zero timestamp.
func (t Time) IsZero() bool { return t == Time{} }

// Compare orders timestamps by seconds, then nanoseconds.
func (t Time) Compare(u Time) int {
	switch {
	case t.Sec < u.Sec, t.Sec == u.Sec && t.Nsec < u.Nsec:
		return -1
	case t == u:
		return 0
	}
	return 1
}

// IOAttr starts the payload of READ, WRITE, DEL and BULK_READ requests and of READ replies.
//
// Num is the number of bytes to reserve if IOPrepare is set. It is the final size of the record if
// both IOCommit and IOPlainWrite are set.
//
// Size is the number of bytes to read in a READ request, where 0 means up to the end of the record.
// In a packet with data, it is the length of that data. Decode does not validate it.
type IOAttr struct {
	// Parent holds a SHA-512. In a WRITE with IOCompareAndSwap, it is the hash that the stored
	// record must have. In the reply to a READ with IOChecksum, it is the hash of the returned
	// data.
	Parent      [64]byte
	ID          ID     // the record's id; in a WRITE, it must equal Header.ID
	Start       uint64 // how long the record stays in the cache, in seconds, if IOCache is set
	Num         uint64
	Timestamp   Time
	UserFlags   uint64
	TotalSize   uint64 // READ reply: size of the whole record
	RecordFlags uint64 // READ reply: the record's flags, such as RecordRemoved
	Flags       IOFlags
	Offset      uint64
	Size        uint64
}

// Append writes the 208 bytes of a to dst.
func (a *IOAttr) Append(dst []byte) []byte {
	dst = append(dst, a.Parent[:]...)
	dst = append(dst, a.ID[:]...)
	dst = le.AppendUint64(dst, a.Start)
	dst = le.AppendUint64(dst, a.Num)
	dst = le.AppendUint64(dst, a.Timestamp.Sec)
	dst = le.AppendUint64(dst, a.Timestamp.Nsec)
	dst = le.AppendUint64(dst, a.UserFlags)
	dst = le.AppendUint64(dst, a.TotalSize)
	dst = le.AppendUint64(dst, a.RecordFlags)
	dst = le.AppendUint32(dst, 0)
	dst = le.AppendUint32(dst, uint32(a.Flags))
	dst = le.AppendUint64(dst, a.Offset)
	return le.AppendUint64(dst, a.Size)
}

// Decode decodes the first 208 bytes of src. The caller must check Size against the length of the
// data that follows.
func (a *IOAttr) Decode(src []byte) error {
	if len(src) < IOAttrSize {
		return short("io attribute", len(src), IOAttrSize)
	}
	copy(a.Parent[:], src)
	copy(a.ID[:], src[64:])
	a.Start = le.Uint64(src[128:])
	a.Num = le.Uint64(src[136:])
	a.Timestamp = Time{le.Uint64(src[144:]), le.Uint64(src[152:])}
	a.UserFlags = le.Uint64(src[160:])
	a.TotalSize = le.Uint64(src[168:])
	a.RecordFlags = le.Uint64(src[176:])
	a.Flags = IOFlags(le.Uint32(src[188:]))
	a.Offset = le.Uint64(src[192:])
	a.Size = le.Uint64(src[200:])
	return nil
}
