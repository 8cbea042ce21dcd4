package engine

import "slices"

// Only the index knows which records a truncated segment has lost. A rebuild could take the gap for
// a compaction, and silently return these records to their earlier versions. listFile therefore
// keeps the segment's earlier length for as long as a record refers to the lost part.

// listedSize returns the length that listFile has for the segment. DB.mu must be held.
func (g *segment) listedSize() uint64 {
	if g.lostRecords > 0 {
		return g.fullSize
	}
	return g.synced
}

// countLostRecords sets lostRecords for all truncated segments. It reads the whole index if there
// are any.
func (s *DB) countLostRecords() {
	for _, g := range s.segments {
		if g.fullSize > 0 {
			s.truncated = append(s.truncated, g)
		}
	}
	if len(s.truncated) == 0 {
		return
	}
	if err := s.eachIndexed(func(r *record) { s.addLostRecord(r, 1) }); err != nil {
		for _, g := range s.truncated { // The unreadable part of the index may refer to any of them.
			g.lostRecords++
		}
	}
}

// addLostRecord adds n to lostRecords of each segment whose lost part r refers to. r may be nil.
// DB.mu must be held, except during Open.
func (s *DB) addLostRecord(r *record, n int) {
	for _, g := range s.truncated {
		if r != nil && r.endsBeyond(g) {
			g.lostRecords += n
		}
	}
}

// endsBeyond reports whether the last change or any data of a record lies beyond the end of g.
func (r *record) endsBeyond(g *segment) bool {
	if r.segment == g.id && r.pos+headerSize > g.end {
		return true
	}
	return slices.ContainsFunc(r.extents, func(e extent) bool { return e.segment == g.id && e.pos+frameSize(e.dataLen) > g.end })
}
