package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Change is a write to one record, optionally with a condition.
type Change struct {
	Key       Key
	Remove    bool // remove the record; Data is ignored
	Append    bool // append Data to the record instead of replacing it
	Timestamp uint64
	Flags     uint64
	Data      []byte

	// IfNotNewer refuses the change if the record has a newer timestamp.
	IfNotNewer bool
	// IfSum refuses the change if the record exists and the SHA-512 of its data differs from this
	// sum. An all-zero sum matches no data, so it allows only the creation of a record.
	IfSum *[64]byte
}

// Outcome is the result of applying a Change.
type Outcome uint8

// Outcomes of a change.
const (
	// Done means that the change was made.
	Done Outcome = iota
	// Refused means that the condition did not hold.
	Refused
	// Missing means that the record to remove did not exist.
	Missing
	// Replayed means that the record already reflected this log entry or a later entry, so the
	// original outcome is unknown.
	Replayed
)

const (
	hasRemove = 1 << iota
	hasAppend
	hasIfNotNewer
	hasIfSum
	knownBits = hasRemove | hasAppend | hasIfNotNewer | hasIfSum
)

// MaxEntrySize is the limit for the EntrySize of a proposal, in bytes. An entry of this size, plus
// framing, fits into the 2 GiB of a protobuf message.
const MaxEntrySize = 2000 << 20

// changeSize is the length in bytes of the fixed fields of an encoded Change: Key, one byte for its
// options, Timestamp, Flags, and the length of Data. It excludes Data itself and IfSum.
const changeSize = 64 + 1 + 8 + 8 + 4

var (
	errDuplicateKey = errors.New("an entry can change a record only once")
	errReserved     = errors.New("the key is reserved for the Raft log")
	errMalformed    = errors.New("malformed Raft data")
)

// EntrySize returns an upper bound for the size of a log entry that contains the given changes, in
// bytes.
func EntrySize(changes ...Change) int64 {
	size := int64(8)
	for i := range changes {
		size += changeSize + 64 + int64(len(changes[i].Data))
	}
	return size
}

// encode returns the data of an entry: the proposal's ID, followed by its changes. Each change must
// have a different key.
func encode(id uint64, changes []Change) ([]byte, error) {
	keys := make(map[Key]bool, len(changes))
	for _, c := range changes {
		if keys[c.Key] {
			// Refuse duplicate keys, because the second change to a record would be ignored as a
			// replay.
			return nil, errDuplicateKey
		}
		if IsReserved(&c.Key) {
			return nil, errReserved
		}
		keys[c.Key] = true
	}
	size := EntrySize(changes...)
	if size > MaxEntrySize {
		return nil, fmt.Errorf("%w: the entry has %d bytes, and the limit is %d", ErrTooLarge, size, MaxEntrySize)
	}
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, size), id)
	for _, c := range changes {
		b = append(b, c.Key[:]...)
		b = append(b, bitIf(c.Remove, hasRemove)|bitIf(c.Append, hasAppend)|bitIf(c.IfNotNewer, hasIfNotNewer)|bitIf(c.IfSum != nil, hasIfSum))
		b = binary.LittleEndian.AppendUint64(b, c.Timestamp)
		b = binary.LittleEndian.AppendUint64(b, c.Flags)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(c.Data)))
		if c.IfSum != nil {
			b = append(b, c.IfSum[:]...)
		}
		b = append(b, c.Data...)
	}
	return b, nil
}

func bitIf(set bool, bit byte) byte {
	if set {
		return bit
	}
	return 0
}

// decode parses the data of an entry. The data of the changes aliases b.
func decode(b []byte) (id uint64, changes []Change, err error) {
	if len(b) < 8 {
		return 0, nil, errMalformed
	}
	id, b = binary.LittleEndian.Uint64(b), b[8:]
	for len(b) > 0 {
		if len(b) < changeSize {
			return 0, nil, errMalformed
		}
		bits := b[64]
		if bits&^knownBits != 0 {
			return 0, nil, fmt.Errorf("a change with the flags %#x was %w", bits, ErrUnknownFormat)
		}
		c := Change{
			Key: Key(b[:64]), Remove: bits&hasRemove != 0, Append: bits&hasAppend != 0, IfNotNewer: bits&hasIfNotNewer != 0,
			Timestamp: binary.LittleEndian.Uint64(b[65:]), Flags: binary.LittleEndian.Uint64(b[73:]),
		}
		size := uint64(binary.LittleEndian.Uint32(b[81:]))
		b = b[changeSize:]
		if bits&hasIfSum != 0 {
			if len(b) < 64 {
				return 0, nil, errMalformed
			}
			c.IfSum, b = new([64]byte(b[:64])), b[64:]
		}
		if uint64(len(b)) < size {
			return 0, nil, fmt.Errorf("%w: a change has %d bytes of data, but its header states %d", errMalformed, len(b), size)
		}
		c.Data, b = b[:size:size], b[size:]
		changes = append(changes, c)
	}
	return id, changes, nil
}
