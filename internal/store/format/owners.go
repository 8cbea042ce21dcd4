package format

import (
	"bytes"
	"encoding/binary"
	"slices"
)

const (
	ownerMagic = "ERo"
	// adoptedMagic replaces ownerMagic in an entry that has Owners.Adopted set.
	adoptedMagic = "ERa"
)

// Owners is the decoded form of an owner log, which tells garbage collection which records may
// reference a Content. Chunks name only the record for which they were first written. So whenever
// the Content moves to another record, the move appends its source and destination paths to this
// log. Appending keeps concurrent moves from overwriting each other's entries.
type Owners struct {
	ID        ContentID
	Timestamp Timestamp // timestamp of the newest entry
	Paths     []string  // names of the records in the order of the moves, each source before its destination
	// Adopted is set if the content has moved from a file to another kind of record, such as a
	// blob's record. The flag protects the content from early versions of this program, whose
	// garbage collection looks only for references from files. Those versions cannot decode an
	// entry with this flag, so they treat the log as corrupted and keep the content.
	Adopted bool
}

// Encode returns o encoded as one entry, ready to be appended to an owner log.
func (o *Owners) Encode() []byte {
	magic := ownerMagic
	if o.Adopted {
		magic = adoptedMagic
	}
	b := beginFrame(magic)
	b = append(b, o.ID[:]...)
	b = binary.AppendUvarint(b, uint64(o.Timestamp))
	b = binary.AppendUvarint(b, uint64(len(o.Paths)))
	for _, p := range o.Paths {
		b = appendBytes(b, p)
	}
	return appendLength(endFrame(b))
}

// Add merges another entry, or another replica of the log, into o.
func (o *Owners) Add(more Owners) {
	o.Timestamp = max(o.Timestamp, more.Timestamp)
	o.Adopted = o.Adopted || more.Adopted
	for _, p := range more.Paths {
		if !slices.Contains(o.Paths, p) {
			o.Paths = append(o.Paths, p)
		}
	}
}

// DecodeOwners decodes an owner log. It returns an error if any entry is corrupted, because the
// corrupted entry may have named the only remaining owner.
func DecodeOwners(b []byte) (o Owners, err error) {
	for len(b) > 0 {
		var one Owners
		if one, b, err = cutOwners(b); err != nil {
			return o, err
		}
		o.ID = one.ID
		o.Add(one)
	}
	return o, nil
}

// cutOwners splits an owner log into its first entry, which it decodes, and the remaining bytes.
func cutOwners(b []byte) (one Owners, rest []byte, err error) {
	frame, rest, err := cutLength(b)
	if err != nil {
		return one, nil, err
	}
	magic, adopted := ownerMagic, bytes.HasPrefix(frame, []byte(adoptedMagic))
	if adopted {
		magic = adoptedMagic
	}
	f, err := openFrame(magic, frame)
	if err != nil {
		return one, nil, err
	}
	one = Owners{ID: f.id(), Timestamp: Timestamp(f.uint()), Adopted: adopted}
	for range f.count() {
		one.Paths = append(one.Paths, string(f.bytes()))
		if f.bad {
			break
		}
	}
	return one, rest, f.err()
}
