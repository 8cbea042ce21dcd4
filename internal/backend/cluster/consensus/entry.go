package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Change is a change of one record, under a condition or not.
type Change struct {
	Key       Key
	Remove    bool // Data is ignored
	Append    bool // add Data to the end
	Timestamp uint64
	Flags     uint64
	Data      []byte

	// IfNotNewer refuses the change if the record has a newer timestamp.
	IfNotNewer bool
	// IfSum refuses the change if there is a record with another SHA-512. So zeros only create one.
	IfSum *[64]byte
}

// Outcome says what became of a change.
type Outcome uint8

// Outcomes of a change.
const (
	Done Outcome = iota
	// Refused means that the condition did not hold.
	Refused
	// Missing means that there was nothing to remove.
	Missing
	// Replayed means that the record was changed by this entry or a later one before. What the condition
	// would have decided is not known any more.
	Replayed
)

const (
	hasRemove = 1 << iota
	hasAppend
	hasIfNotNewer
	hasIfSum
	knownBits = hasRemove | hasAppend | hasIfNotNewer | hasIfSum
)

// MaxEntrySize bounds the encoded changes of one proposal, in bytes. It leaves room for the framing within the 64 MiB
// that every version accepts in a message. A record can grow larger through appends.
const MaxEntrySize = 62 << 20

// changeSize is the length of a change without its data and its sum.
const changeSize = 64 + 1 + 8 + 8 + 4

var (
	errTwice     = errors.New("an entry can change a record only once")
	errReserved  = errors.New("the record belongs to the log of a member")
	errMalformed = errors.New("the entry is damaged")
)

// encode makes an entry of changes of different records. The id distinguishes it from others.
func encode(id uint64, changes []Change) ([]byte, error) {
	size := 8
	keys := make(map[Key]bool, len(changes))
	for _, c := range changes {
		if keys[c.Key] {
			return nil, errTwice // a crash between the two could not be told from one after both
		}
		if IsReserved(&c.Key) {
			return nil, errReserved
		}
		keys[c.Key] = true
		size += changeSize + len(c.Data) + 64
	}
	if size > MaxEntrySize {
		return nil, fmt.Errorf("%w: it has %d bytes, and the limit is %d", ErrTooLarge, size, MaxEntrySize)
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

// decode returns the changes of an entry, whose data is part of b.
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
			return 0, nil, fmt.Errorf("%w: %d bytes of data, %d expected", errMalformed, len(b), size)
		}
		c.Data, b = b[:size:size], b[size:]
		changes = append(changes, c)
	}
	return id, changes, nil
}
