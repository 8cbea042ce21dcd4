package format

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// Kind is the type of a directory entry.
type Kind uint8

// The kinds of directory entries.
const (
	KindFile Kind = 1
	KindOpen Kind = 2 // a file that is being written
	KindDir  Kind = 3
)

// EntryType says what an entry of a log does.
type EntryType uint8

// These are the entry types of a directory's log. Comments abbreviate them as LINK, UNLINK, FENCE,
// CLEAR and UP. The newest LINK or UNLINK for a name determines whether the name exists, and UNLINK
// wins a tie. A CLEAR hides every file whose LINK is not newer than the CLEAR.
const (
	EntryLink   EntryType = 1 // the name exists; appended before the name's record is written
	EntryUnlink EntryType = 2 // the name was deleted; appended after the record's tombstone is written
	// EntryFence begins the deletion of the directory, but hides no entries. It warns writers that
	// are creating a name in the directory at the same time. A writer whose entry is not newer than
	// the fence must retry. A writer whose entry is newer must add the directory to the parent's
	// log again, because the deletion may have removed the directory from that log.
	EntryFence EntryType = 3
	// EntryClear completes the deletion of the directory. It states that all files in the directory
	// were deleted, except for files that are newer than this entry.
	EntryClear EntryType = 4
	// EntryUp records that the directory was added to the log of its parent directory at the
	// entry's timestamp. The entry's Name is the directory's own path, which lets a scan tell which
	// directory a log belongs to.
	EntryUp EntryType = 5
)

// maxName is the maximum length of a path component, in bytes.
const maxName = 1024

// An entry is framed as the byte 0xE1, the length of the body (u16), the CRC-32C of the body (u32),
// and the body. The body holds the type and the timestamp. EntryLink adds the kind, size, and name;
// EntryUnlink adds the name; and EntryUp adds the directory's path, unless it is longer than
// maxName. Readers skip invalid bytes up to the next valid frame.
const (
	entryMagic  = 0xE1
	entryHeader = 7
	maxEntry    = maxName + 64
)

// LogEntry is an entry of a directory's log.
type LogEntry struct {
	Type      EntryType
	Timestamp Timestamp
	Kind      Kind   // whether the name is a file, an open file, or a directory; only for EntryLink
	Size      uint64 // size of the file in bytes; only for EntryLink
	Name      string // the name that is added or deleted; for EntryUp, the directory's own path
}

// Append adds the entry's frame to dst.
func (e *LogEntry) Append(dst []byte) []byte {
	start := len(dst)
	dst = append(dst, entryMagic, 0, 0, 0, 0, 0, 0, byte(e.Type))
	dst = binary.AppendUvarint(dst, uint64(e.Timestamp))
	switch e.Type {
	case EntryLink:
		dst = append(dst, byte(e.Kind))
		dst = binary.AppendUvarint(dst, e.Size)
		dst = append(dst, e.Name...)
	case EntryUnlink, EntryUp:
		dst = append(dst, e.Name...)
	}
	return endEntry(dst, start)
}

// endEntry fills in the length and the checksum of the entry that begins at start.
func endEntry(dst []byte, start int) []byte {
	body := dst[start+entryHeader:]
	binary.LittleEndian.PutUint16(dst[start+1:], uint16(len(body)))
	binary.LittleEndian.PutUint32(dst[start+3:], crc32.Checksum(body, castagnoli))
	return dst
}

// entryBody returns the body of the entry at the start of b. It returns nil if the entry is
// invalid, or if the body is longer than the limit "most", in bytes.
func entryBody(b []byte, magic byte, most int) []byte {
	if len(b) < entryHeader || b[0] != magic {
		return nil
	}
	size := int(binary.LittleEndian.Uint16(b[1:]))
	if size < 2 || size > most || len(b) < entryHeader+size {
		return nil
	}
	body := b[entryHeader : entryHeader+size]
	if binary.LittleEndian.Uint32(b[3:]) != crc32.Checksum(body, castagnoli) {
		return nil
	}
	return body
}

// eachEntry calls f for each entry in b. It skips invalid bytes. It returns the end offset of the
// last entry, and whether it skipped any bytes before that offset.
func eachEntry[E any](b []byte, decode func(b []byte) (e E, n int), f func(e E, frame []byte)) (used int, damaged bool) {
	for pos := 0; pos < len(b); {
		e, n := decode(b[pos:])
		if n == 0 {
			pos++
			continue
		}
		damaged = damaged || pos != used
		f(e, b[pos:pos+n])
		pos += n
		used = pos
	}
	return used, damaged
}

// nextEntry decodes the frame at the start of b. The result n is the length of the frame, or 0 if
// there is no valid frame.
func nextEntry(b []byte) (e LogEntry, n int) {
	body := entryBody(b, entryMagic, maxEntry)
	if body == nil {
		return e, 0
	}
	n = entryHeader + len(body)
	e.Type = EntryType(body[0])
	ts, k := binary.Uvarint(body[1:])
	if k <= 0 {
		return e, 0
	}
	e.Timestamp = Timestamp(ts)
	body = body[1+k:]
	if e.Type == EntryLink {
		if len(body) < 2 {
			return e, 0
		}
		e.Kind = Kind(body[0])
		v, k := binary.Uvarint(body[1:])
		if k <= 0 {
			return e, 0
		}
		e.Size = v
		body = body[1+k:]
	}
	e.Name = string(body)
	return e, n
}

// EachEntry calls f with every valid entry in b, and with the entry's encoded bytes, which alias b.
// The first result is the end offset of the last valid entry, so it excludes a partial entry at the
// end of b. The second result reports whether there were invalid bytes between entries.
func EachEntry(b []byte, f func(e LogEntry, frame []byte)) (used int, damaged bool) {
	return eachEntry(b, nextEntry, f)
}

// NameState is the state of a name in a directory.
type NameState struct {
	Timestamp Timestamp
	Kind      Kind
	Unlinked  bool
	Size      uint64
	// PrevKind and PrevSize are the kind and size that the directory listed for this name before
	// the newest entry was applied. They are zero if the name was not listed.
	PrevKind Kind
	PrevSize uint64
}

// LogState is the state of a directory, as computed from the directory's log. The zero value is the
// state of an empty log.
type LogState struct {
	Path             string // path of the directory; must be set before the method Lacks is called
	Names            map[string]NameState
	Fence, Clear, Up Timestamp // timestamps of the newest EntryFence, EntryClear, and EntryUp; 0 if there is none
	newest           Timestamp // newest timestamp of all entries
	bytes            int       // total length of all names
}

// Visible reports whether a name with the state e appears in the directory listing.
func (s *LogState) Visible(e NameState) bool {
	return !e.Unlinked && (e.Kind == KindDir || e.Timestamp > s.Clear)
}

// Has reports whether the newest entry for a name is an EntryLink, even if an EntryClear hides the
// name.
func (s *LogState) Has(name string) bool {
	e, ok := s.Names[name]
	return ok && !e.Unlinked
}

// Newest returns the newest timestamp of all entries.
func (s *LogState) Newest() Timestamp { return s.newest }

// Size returns the number of known names, including removed names, and the total length of these
// names in bytes.
func (s *LogState) Size() (names, bytes int) { return len(s.Names), s.bytes }

// Wins reports whether the entry e supersedes old, the current state of the same name.
func (e LogEntry) Wins(old NameState) bool {
	switch {
	case e.Timestamp != old.Timestamp:
		return e.Timestamp > old.Timestamp
	case old.Unlinked:
		return false
	case e.Type == EntryUnlink:
		return true
	}
	return e.Kind < old.Kind || e.Kind == old.Kind && e.Size > old.Size
}

// UpEntry returns the EntryUp entry for the directory at path. The entry records that the directory
// was added to its parent's log at ts.
func UpEntry(path string, ts Timestamp) LogEntry {
	e := LogEntry{Type: EntryUp, Timestamp: ts}
	if len(path) <= maxName {
		e.Name = path
	}
	return e
}

// Add applies the entries in a part of a log to the state. It returns the end offset of the last
// entry, the encoded bytes of that entry, and whether there were invalid bytes between entries.
func (s *LogState) Add(part []byte) (used int, last []byte, damaged bool) {
	used, damaged = EachEntry(part, func(e LogEntry, frame []byte) {
		s.Apply(e)
		last = frame
	})
	return used, last, damaged
}

// Apply adds an entry to the state. The order of entries does not matter.
func (s *LogState) Apply(e LogEntry) {
	s.newest = max(s.newest, e.Timestamp)
	switch e.Type {
	case EntryFence:
		s.Fence = max(s.Fence, e.Timestamp)
	case EntryClear:
		s.Clear = max(s.Clear, e.Timestamp)
	case EntryUp:
		s.Up = max(s.Up, e.Timestamp)
	case EntryLink, EntryUnlink:
		old, known := s.Names[e.Name]
		if known && !e.Wins(old) {
			return
		}
		n := NameState{Timestamp: e.Timestamp, Kind: e.Kind, Size: e.Size, Unlinked: e.Type == EntryUnlink}
		if known && old.Timestamp != e.Timestamp && s.Visible(old) {
			n.PrevKind, n.PrevSize = old.Kind, old.Size
		} else if known && old.Timestamp == e.Timestamp {
			n.PrevKind, n.PrevSize = old.PrevKind, old.PrevSize
		}
		if s.Names == nil {
			s.Names = make(map[string]NameState)
		}
		if !known {
			s.bytes += len(e.Name)
		}
		s.Names[e.Name] = n
	}
}

// Entry returns the log entry that puts the given name into the state e.
func (e NameState) Entry(name string) LogEntry {
	l := LogEntry{Type: EntryLink, Timestamp: e.Timestamp, Kind: e.Kind, Size: e.Size, Name: name}
	if e.Unlinked {
		l.Type = EntryUnlink
	}
	return l
}

// CheckName returns an error if name is empty or too long for a path component.
func CheckName(name string) error {
	if name == "" || len(name) > maxName {
		return fmt.Errorf("the name has %d bytes, but must have 1 to %d", len(name), maxName)
	}
	return nil
}

// Lacks returns the encoded entries that s is missing, compared with the state m. It omits the
// deletion of a name that s does not know, because s has nothing to delete.
func (s *LogState) Lacks(m *LogState) (b []byte) {
	if s.Up < m.Up {
		up := UpEntry(s.Path, m.Up)
		b = up.Append(b)
	}
	if s.Fence < m.Fence {
		b = (&LogEntry{Type: EntryFence, Timestamp: m.Fence}).Append(b)
	}
	if s.Clear < m.Clear {
		b = (&LogEntry{Type: EntryClear, Timestamp: m.Clear}).Append(b)
	}
	for name, want := range m.Names {
		have, ok := s.Names[name]
		if l := want.Entry(name); (!ok && !want.Unlinked) || (ok && l.Wins(have)) {
			b = l.Append(b)
		}
	}
	return b
}

// Compacted returns the log without superseded and duplicate entries. It also omits a name's
// EntryUnlink if the callback canDrop returns true for that name.
func (s *LogState) Compacted(log []byte, canDrop func(name string, gone Timestamp) bool) (kept []byte) {
	seen := make(map[string]bool)
	EachEntry(log, func(e LogEntry, frame []byte) {
		counts := false
		switch e.Type {
		case EntryFence:
			counts = e.Timestamp == s.Fence
		case EntryClear:
			counts = e.Timestamp == s.Clear
		case EntryUp:
			counts = e.Timestamp == s.Up
		case EntryLink, EntryUnlink:
			now := s.Names[e.Name]
			counts = e == now.Entry(e.Name) && (s.Visible(now) || now.Unlinked && !canDrop(e.Name, e.Timestamp))
		}
		if counts && !seen[string(frame)] {
			seen[string(frame)] = true
			kept = append(kept, frame...)
		}
	})
	return kept
}

// LogOwner returns the path of the directory whose log is b, or "" if no entry of the log contains
// the path.
func LogOwner(b []byte) (path string) {
	EachEntry(b, func(e LogEntry, _ []byte) {
		if e.Type == EntryUp && e.Name != "" {
			path = e.Name
		}
	})
	return path
}
