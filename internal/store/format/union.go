package format

import "errors"

// Frames returns the valid encoded entries of a log, including those after invalid bytes, and
// reports whether the log has no invalid bytes.
func Frames(userFlags uint64, log []byte) (frames [][]byte, intact bool) {
	used, damaged := 0, false
	each := func(frame []byte) { frames = append(frames, frame) }
	switch RecordKindOf(userFlags) {
	case RecordDir:
		used, damaged = EachEntry(log, func(_ LogEntry, frame []byte) { each(frame) })
	case RecordList:
		used, damaged = EachListEntry(log, func(_ ListEntry, frame []byte) { each(frame) })
	default: // all other logs consist of length-prefixed records
		used, damaged = eachEntry(log, nextPrefixedFrame, func(_ struct{}, frame []byte) { each(frame) })
	}
	return frames, used == len(log) && !damaged
}

// nextPrefixedFrame returns the length of the valid length-prefixed frame at the start of b, or 0.
func nextPrefixedFrame(b []byte) (_ struct{}, n int) {
	if frame, rest, err := cutLength(b); err == nil && ValidFrame(frame) {
		n = len(b) - len(rest)
	}
	return struct{}{}, n
}

// Lacking compares two replicas of a log, "have" and "other". It returns the entries that only
// "other" contains, encoded so that they can be appended to "have". If "other" is corrupted,
// Lacking returns all of it, including the invalid bytes, so that readers still learn that entries
// may be lost.
func Lacking(flags uint64, have, other []byte) (b []byte) {
	frames, intact := Frames(flags, other)
	if !intact {
		if len(have) >= len(other) && string(have[len(have)-len(other):]) == string(other) {
			return nil // the corrupted replica was already appended earlier
		}
		return other
	}
	known := make(map[string]bool)
	mine, _ := Frames(flags, have)
	for _, f := range mine {
		known[string(f)] = true
	}
	for _, f := range frames {
		if !known[string(f)] {
			known[string(f)] = true
			b = append(b, f...)
		}
	}
	return b
}

// Union merges several replicas of one log.
//
// The union of a directory log or list ends with a sentinel entry that no replica contains. Its
// timestamp is 0, so it does not change the log's state.
//
// The sentinel protects readers that follow a log incrementally. A reader may receive the union in
// one read, and a single replica in the next. Its offset in the union is meaningless in that
// replica. The reader notices this when it looks for the last entry that it has read: that entry is
// the sentinel, which the replica lacks. It then starts again from the beginning.
func Union(flags uint64, copies ...[]byte) []byte {
	var all []byte
	for _, c := range copies {
		all = append(all, Lacking(flags, all, c)...)
	}
	switch RecordKindOf(flags) {
	case RecordDir:
		all = (&LogEntry{Type: EntryFence}).Append(all)
	case RecordList:
		all = (&ListEntry{Type: ListName}).Append(all)
	}
	return all
}

// Damaged reports whether b is a corrupted record or chunk. It returns false if the user flags
// denote any other kind.
func Damaged(flags uint64, b []byte) bool {
	switch RecordKindOf(flags) {
	case RecordFile, RecordUnlisted:
		_, err := DecodeRecord("", b)
		return errors.Is(err, ErrDamaged)
	case RecordChunk:
		n, err := ParseChunkName(b)
		return err != nil || n.Size > MaxChunkSize || CheckChunk(n.Extent, n.Number, n.Size, b) != nil
	}
	return false
}
