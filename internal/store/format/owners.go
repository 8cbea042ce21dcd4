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

// Owners is the decoded form of an owner log. Every Content that was moved has such a log. The log
// lists the records that may reference the Content, in addition to the record for which the Content
// was first written. Each move appends its source and destination paths to the log, so concurrent
// moves cannot overwrite each other's entries.
type Owners struct {
	ID        ContentID
	Timestamp Timestamp // timestamp of the newest entry
	Paths     []string  // names of the records in the order of the moves, each source before its destination
	// Adopted is set when the content of a file has been taken over by a record that is not a file,
	// such as a blob's record. The flag protects that content from early versions of this program,
	// whose garbage collection checks only files and would remove the content. Those versions
	// cannot decode an entry with this flag, so they treat the log as corrupted and keep the
	// content.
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
