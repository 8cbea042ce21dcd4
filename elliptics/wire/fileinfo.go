package wire

// FileInfoSize is the length in bytes of an encoded FileInfo without its path.
const FileInfoSize = AddrSize + 112

// FileInfo is the payload of LOOKUP and WRITE replies: the location and attributes of a record.
type FileInfo struct {
	Addr        Addr // first advertised address of the node that holds the record
	Checksum    [64]byte
	RecordFlags uint64
	Size        uint64 // size of the record; a WRITE reply may report 0 or only the appended bytes instead
	Offset      uint64 // offset of the record's data in the file Path
	Timestamp   Time
	Path        string // the server's data file that holds the record; empty if the reply came from its cache
}

// Append writes f to dst: the address, the other fixed-size fields, and the NUL-terminated path. An
// empty path is written as one NUL with length 0, as in replies from a cache.
func (f *FileInfo) Append(dst []byte) []byte {
	dst = append(dst, f.Addr[:]...)
	flen := uint32(0)
	if f.Path != "" {
		flen = uint32(len(f.Path)) + 1
	}
	dst = le.AppendUint32(dst, flen)
	dst = append(dst, f.Checksum[:]...)
	dst = le.AppendUint32(dst, 0) // padding that aligns the following 64-bit fields
	dst = le.AppendUint64(dst, f.RecordFlags)
	dst = le.AppendUint64(dst, f.Size)
	dst = le.AppendUint64(dst, f.Offset)
	dst = le.AppendUint64(dst, f.Timestamp.Sec)
	dst = le.AppendUint64(dst, f.Timestamp.Nsec)
	dst = append(dst, f.Path...)
	return append(dst, 0)
}

// Decode reads f from the whole of src.
func (f *FileInfo) Decode(src []byte) error {
	if len(src) < FileInfoSize {
		return short("file info", len(src), FileInfoSize)
	}
	copy(f.Addr[:], src)
	flen := le.Uint32(src[32:])
	copy(f.Checksum[:], src[36:])
	f.RecordFlags = le.Uint64(src[104:])
	f.Size = le.Uint64(src[112:])
	f.Offset = le.Uint64(src[120:])
	f.Timestamp = Time{le.Uint64(src[128:]), le.Uint64(src[136:])}
	path := src[FileInfoSize:]
	f.Path = ""
	if flen == 0 {
		return nil
	}
	if uint64(flen) > uint64(len(path)) {
		return malformed("file info announces a path of %d bytes, %d follow", flen, len(path))
	}
	path = path[:flen]
	for i, c := range path {
		if c == 0 {
			path = path[:i]
			break
		}
	}
	f.Path = string(path)
	return nil
}
