package format

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const trashMagic = "ERt"

// TrashEntry is an entry of a trash log.
type TrashEntry struct {
	Timestamp Timestamp
	Content   Content
	// Paths names the records that may still reference the content, in addition to the records
	// named in the content's owner log (see Owners).
	Paths []string
	// Tombstone is the name of a deleted record whose tombstone is to be removed as well, or "" if
	// there is none.
	Tombstone string
	// Unneeded means that the content gets no further grace period. Normally,
	// store.Records.EmptyTrash waits one more grace period for unreferenced content whose records
	// have changed recently. It then adds a new entry with this flag, so that it waits only once.
	Unneeded bool
	// Removed is set if the content was already removed, without waiting for the grace period. The
	// entry is still needed, because a delayed write may store one of the chunks again, and
	// emptying the trash then removes that chunk. Earlier versions of this program do not know this
	// flag, and decode it as the flag Unneeded.
	Removed bool
	// Sent distinguishes uploads from deletions. Before a writer sends chunks, it lists them in the
	// trash, with Sent set to the current time. If the writer crashes before a record references
	// the chunks, this entry causes them to be removed. For a deletion, Sent is zero.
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
		e.Paths = append(e.Paths, string(f.bytes()))
		if f.bad {
			break
		}
	}
	e.Tombstone = string(f.bytes())
	unneeded := f.uint()
	e.Unneeded, e.Removed = unneeded != 0, unneeded == 2
	e.Sent = Timestamp(f.uint())
	return e, f.err()
}

// EachTrash calls f for every valid entry of a trash log, and skips corrupted entries. The content
// of a skipped entry is not removed, which wastes space but loses no data.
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

// TrashHour returns the number of the trash log for ts, in hours since 1970.
func TrashHour(ts Timestamp) int64 { return int64(ts / hour) }

// StartOfHour returns the time at which hour number n, counted since 1970, begins.
func StartOfHour(n int64) time.Time { return Timestamp(n * int64(hour)).Time() }

// FirstHour returns the earliest hour that a scan of the trash logs has to visit, counted since
// 1970. That is normally the hour of timescale.Epoch, a fixed date that precedes all trash. But a
// clock that was never set may show an even earlier date, so FirstHour always goes back at least 40
// days from currentHour.
func FirstHour(currentHour int64) int64 {
	return min(TrashHour(Timestamp(timescale.Epoch.UnixNano())), currentHour-40*24)
}

const cursorMagic = "ERh"

// EncodeCursor encodes the trash cursor.
func EncodeCursor(hour int64) []byte {
	return endFrame(binary.AppendUvarint(beginFrame(cursorMagic), uint64(hour)))
}

// DecodeCursor decodes the result of EncodeCursor.
func DecodeCursor(b []byte) (hour int64, err error) {
	f, err := openFrame(cursorMagic, b)
	if err != nil {
		return 0, err
	}
	hour = int64(f.uint())
	return hour, f.err()
}
