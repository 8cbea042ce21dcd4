package format

import "encoding/binary"

// A list is an append-only log of names that implements a last-writer-wins element set. The newest
// entry for a name wins, and a removal (ListDrop) wins a tie. The order of entries therefore does
// not matter.
//
// An entry is framed as the byte 0xE2, the length of the body (u16), the CRC-32C of the body (u32),
// and the body. The body holds the type, the timestamp, and the length-prefixed name; ListAdd also
// has the size and the value.
const (
	listMagic    = 0xE2
	maxListEntry = 4096
	// MaxListFrame is the maximum encoded length of an entry, in bytes.
	MaxListFrame = maxListEntry + entryHeader
	// MaxEntryValue is the maximum length of ListEntry.Value, in bytes. Longer values are
	// truncated.
	MaxEntryValue = 512
)

// ListType is the type of an entry of a list.
type ListType uint8

// The types of entries.
const (
	// ListName is the type of the entry that stores the name of the list itself. A scan sees only
	// hashed keys, so it needs this entry to identify the list. Every replica must have one, so a
	// writer begins with such an entry whenever a replica may still be empty.
	ListName ListType = 1
	ListAdd  ListType = 2
	ListDrop ListType = 3
	// ListFence is the type of an entry that has only a timestamp. A fence hides no entries, and
	// its meaning depends on the list. In a repository's list of manifests, it announces that the
	// repository is being removed from the catalog. In some other lists, it records when the list
	// was last known to be complete.
	ListFence ListType = 4
)

// ListEntry is an entry of a list.
type ListEntry struct {
	Type      ListType
	Timestamp Timestamp
	Name      string
	Size      uint64 // ListAdd only: a number for the caller's use, such as a size in bytes
	Value     []byte // ListAdd only: a value for the caller's use, such as a media type
}

// Add returns an entry that adds name at ts.
func Add(name string, ts Timestamp) ListEntry {
	return ListEntry{Type: ListAdd, Timestamp: ts, Name: name}
}

// Drop returns an entry that removes name at ts.
func Drop(name string, ts Timestamp) ListEntry {
	return ListEntry{Type: ListDrop, Timestamp: ts, Name: name}
}

// Dropped reports whether e is a tombstone.
func (e *ListEntry) Dropped() bool { return e.Type == ListDrop }

// Wins reports whether e supersedes the entry "old". Both entries must be for the same name.
func (e *ListEntry) Wins(old *ListEntry) bool {
	switch {
	case e.Timestamp != old.Timestamp:
		return e.Timestamp > old.Timestamp
	case e.Type != old.Type:
		return e.Type == ListDrop
	case e.Size != old.Size:
		return e.Size > old.Size
	}
	return string(e.Value) > string(old.Value)
}

// Append appends the entry to a log.
func (e *ListEntry) Append(dst []byte) []byte {
	start := len(dst)
	dst = append(dst, listMagic, 0, 0, 0, 0, 0, 0, byte(e.Type))
	dst = binary.AppendUvarint(dst, uint64(e.Timestamp))
	dst = appendBytes(dst, e.Name)
	if e.Type == ListAdd {
		dst = binary.AppendUvarint(dst, e.Size)
		dst = appendBytes(dst, e.Value[:min(len(e.Value), MaxEntryValue)])
	}
	return endEntry(dst, start)
}

// nextListEntry decodes the frame at the start of b. The result n is the length of the frame, or 0
// if there is no valid frame.
func nextListEntry(b []byte) (e ListEntry, n int) {
	body := entryBody(b, listMagic, maxListEntry)
	if body == nil {
		return e, 0
	}
	f := fields{b: body[1:]}
	e.Type = ListType(body[0])
	e.Timestamp = Timestamp(f.uint())
	e.Name = string(f.bytes())
	if e.Type == ListAdd {
		e.Size = f.uint()
		if note := f.bytes(); len(note) > 0 {
			e.Value = append([]byte(nil), note...)
		}
	}
	if f.err() != nil || e.Type < ListName || e.Type > ListFence {
		return ListEntry{}, 0
	}
	return e, entryHeader + len(body)
}

// EachListEntry calls f with every valid entry in b and its frame. It returns the end offset of the
// last entry, and whether there were invalid bytes between entries, which means that an entry may
// have been lost.
func EachListEntry(b []byte, f func(e ListEntry, frame []byte)) (used int, damaged bool) {
	return eachEntry(b, nextListEntry, f)
}

// ListOwner returns the name of the list whose log is b, or "" if no entry of the log contains the
// name.
func ListOwner(b []byte) (name string) {
	EachListEntry(b, func(e ListEntry, _ []byte) {
		if e.Type == ListName && e.Name != "" { // skip the sentinel entry that Union appends, which has an empty name
			name = e.Name
		}
	})
	return name
}

// CompactedList returns a list's log without superseded and duplicate entries. It also omits a
// name's tombstone if the callback canDrop returns true for that name.
func CompactedList(log []byte, canDrop func(name string, gone Timestamp) bool) (kept []byte) {
	newest := make(map[string]ListEntry)
	EachListEntry(log, func(e ListEntry, _ []byte) {
		key := listKey(&e)
		if old, ok := newest[key]; !ok || e.Wins(&old) {
			newest[key] = e
		}
	})
	EachListEntry(log, func(e ListEntry, frame []byte) {
		key := listKey(&e)
		n, ok := newest[key]
		if !ok || e.Wins(&n) || n.Wins(&e) {
			return
		}
		delete(newest, key)
		if e.Type != ListDrop || !canDrop(e.Name, e.Timestamp) {
			kept = append(kept, frame...)
		}
	})
	return kept
}

// listKey returns the key by which compaction groups entries. An entry can supersede only entries
// with the same key.
func listKey(e *ListEntry) string {
	switch e.Type {
	case ListName:
		return "n"
	case ListFence:
		return "f"
	}
	return "e" + e.Name
}
