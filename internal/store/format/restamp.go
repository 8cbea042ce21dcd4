package format

import "slices"

// Timestamps calls f for every timestamp in an encoded record or log of the given kind. It skips
// corrupted parts.
func Timestamps(kind RecordKind, value []byte, f func(Timestamp)) {
	switch kind {
	case RecordFile, RecordUnlisted:
		if r, err := DecodeRecord("", value); err == nil {
			f(r.Timestamp)
			f(r.Mtime)
		}
	case RecordDir:
		EachEntry(value, func(e LogEntry, _ []byte) { f(e.Timestamp) })
	case RecordList:
		EachListEntry(value, func(e ListEntry, _ []byte) { f(e.Timestamp) })
	case RecordTrash:
		EachTrash(value, func(e TrashEntry) {
			f(e.Timestamp)
			if e.Sent > 0 {
				f(e.Sent)
			}
		})
	case RecordBallot:
		if b, err := DecodeBallot("", value); err == nil {
			f(b.Promised.Timestamp)
			f(b.Accepted.Timestamp)
		}
	case RecordOwner:
		for rest := value; len(rest) > 0; {
			o, next, err := cutOwners(rest)
			if err != nil {
				return
			}
			f(o.Timestamp)
			rest = next
		}
	}
}

// Restamp returns a copy of an encoded record or log with corrected timestamps. The callback "now"
// maps each old timestamp to its replacement. Corrupted parts of directory logs and lists are
// preserved. If the value is a list and newListName is not empty, Restamp also replaces the list's
// own name (see ListName).
func Restamp(kind RecordKind, value []byte, newListName string, now func(Timestamp) Timestamp) ([]byte, error) {
	switch kind {
	case RecordFile, RecordUnlisted:
		r, err := DecodeRecord("", value)
		if err != nil {
			return nil, err
		}
		r.Timestamp, r.Mtime = now(r.Timestamp), now(r.Mtime)
		return r.Encode(), nil
	case RecordDir:
		s := stamper{from: value}
		EachEntry(value, func(e LogEntry, frame []byte) {
			e.Timestamp = now(e.Timestamp)
			s.replace(frame, e.Append(nil))
		})
		return s.end(), nil
	case RecordList:
		s := stamper{from: value}
		EachListEntry(value, func(e ListEntry, frame []byte) {
			e.Timestamp = now(e.Timestamp)
			if e.Type == ListName && newListName != "" {
				e.Name = newListName
			}
			s.replace(frame, e.Append(nil))
		})
		return s.end(), nil
	case RecordTrash:
		var b []byte
		EachTrash(value, func(e TrashEntry) {
			e.Timestamp = now(e.Timestamp)
			if e.Sent > 0 {
				e.Sent = now(e.Sent)
			}
			b = append(b, e.Encode()...)
		})
		return b, nil
	case RecordBallot:
		b, err := DecodeBallot("", value)
		if err != nil {
			return nil, err
		}
		b.Promised.Timestamp, b.Accepted.Timestamp = now(b.Promised.Timestamp), now(b.Accepted.Timestamp)
		return b.Encode(), nil
	case RecordOwner:
		var b []byte
		for rest := value; len(rest) > 0; {
			o, next, err := cutOwners(rest)
			if err != nil {
				return nil, err
			}
			o.Timestamp = now(o.Timestamp)
			b, rest = append(b, o.Encode()...), next
		}
		return b, nil
	}
	return slices.Clone(value), nil
}

// stamper copies a log with some of its frames replaced.
type stamper struct {
	from, to []byte
	done     int // number of bytes of the source log that were processed
}

// replace copies the source log (s.from) to the output up to the given frame, and then writes the
// replacement instead of that frame. The frame must be a subslice of s.from, and must come after
// all frames that were replaced earlier.
func (s *stamper) replace(frame, replacement []byte) {
	at := cap(s.from) - cap(frame)
	s.to = append(append(s.to, s.from[s.done:at]...), replacement...)
	s.done = at + len(frame)
}

func (s *stamper) end() []byte { return append(s.to, s.from[s.done:]...) }
