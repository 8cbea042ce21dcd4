package format

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const trashMagic = "ERt"

// TrashEntry is a note in a trash log.
type TrashEntry struct {
	Timestamp Timestamp
	Content   Content
	// Paths are those whose record may still need the content: the one it was
	// thrown away from, and those that the owner record names.
	Paths []string
	// Tombstone is a path whose tombstone can go as well.
	Tombstone string
	// Unneeded is set if no record needed the content a grace period ago.
	Unneeded bool
	// Removed is set for content that is removed when this is written: what comes
	// late is removed again. Earlier versions read it as Unneeded.
	Removed bool
	// Sent is set for content that was not thrown away, and is when it was about
	// to be sent: its writer may have died before a record named it.
	Sent Timestamp
}

// Encode returns the entry as it is appended to a trash log.
func (e *TrashEntry) Encode() []byte {
	b := beginFrame(trashMagic)
	b = binary.AppendUvarint(b, uint64(e.Timestamp))
	b = e.Content.append(b)
	b = binary.AppendUvarint(b, uint64(len(e.Paths)))
	for _, p := range e.Paths {
		b = appendBytes(b, p)
	}
	b = appendBytes(b, e.Tombstone)
	unneeded := uint64(0)
	switch {
	case e.Removed:
		unneeded = 2
	case e.Unneeded:
		unneeded = 1
	}
	b = binary.AppendUvarint(b, unneeded)
	return appendLength(endFrame(binary.AppendUvarint(b, uint64(e.Sent))))
}

func decodeTrash(b []byte) (e TrashEntry, err error) {
	f, err := openFrame(trashMagic, b)
	if err != nil {
		return e, err
	}
	e.Timestamp = Timestamp(f.uint())
	e.Content = f.content()
	for range f.count() {
		if e.Paths = append(e.Paths, string(f.bytes())); f.bad {
			break
		}
	}
	e.Tombstone = string(f.bytes())
	unneeded := f.uint()
	e.Unneeded, e.Removed = unneeded != 0, unneeded == 2
	e.Sent = Timestamp(f.uint())
	return e, f.err()
}

// EachTrash calls f for every good entry of a trash log and skips damaged ones:
// they leave garbage, and lose no data.
func EachTrash(b []byte, f func(TrashEntry)) {
	for pos := 0; pos+4+frameHeader <= len(b); {
		n := int(binary.LittleEndian.Uint32(b[pos:]))
		if n >= frameHeader && n <= len(b)-pos-4 {
			if e, err := decodeTrash(b[pos+4 : pos+4+n]); err == nil {
				f(e)
				pos += 4 + n
				continue
			}
		}
		next := bytes.Index(b[pos+5:], []byte(trashMagic))
		if next < 0 {
			return
		}
		pos = max(pos+1, pos+5+next-4)
	}
}

const hour = Timestamp(timescale.Hour)

// TrashHour returns the hour, counted since 1970, whose trash log has the notes
// of a time.
func TrashHour(ts Timestamp) int64 { return int64(ts / hour) }

// StartOfHour returns when an hour since 1970 begins.
func StartOfHour(n int64) time.Time { return Timestamp(n * int64(hour)).Time() }

// FirstHour returns the first hour that can have a note, at a given hour: that of
// timescale.Epoch. By a clock that is not set yet, it is 40 days ago.
func FirstHour(now int64) int64 {
	return min(TrashHour(Timestamp(timescale.Epoch.UnixNano())), now-40*24)
}

const cursorMagic = "ERh"

// EncodeCursor returns the record of the first hour whose trash was not emptied
// yet.
func EncodeCursor(hour int64) []byte {
	return endFrame(binary.AppendUvarint(beginFrame(cursorMagic), uint64(hour)))
}

// DecodeCursor reads what EncodeCursor made.
func DecodeCursor(b []byte) (hour int64, err error) {
	f, err := openFrame(cursorMagic, b)
	if err != nil {
		return 0, err
	}
	hour = int64(f.uint())
	return hour, f.err()
}
