package engine

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// extent is a byte range of a record. All bytes of an extent are stored in a single frame.
type extent struct {
	at      uint64 // offset in the record
	n       uint64
	segment uint64 // the number of the segment that contains the frame; 0 if these bytes are lost
	pos     uint64 // offset of the frame in the segment
	dataLen uint64 // length of the frame's data
	skip    uint64 // offset of the extent in the frame's data
}

// record is the immutable index entry of a key.
type record struct {
	info    Info
	version uint64 // sequence number of the last change
	segment uint64 // segment with the frame of the last change
	pos     uint64
	extents []extent // sorted by offset, without overlaps; gaps between extents read as zeros
	// base lists the segments that a rebuild of the index needs to restore this record. They hold
	// the last frame that replaced the entire record, and the frames of all later changes. Each
	// change builds on the previous one, so it is needed even if its data has been overwritten.
	base []uint64
}

// truncate cuts off the parts of the extents that lie beyond the given record size. The result
// may share the argument's memory.
func truncate(extents []extent, size uint64) []extent {
	if last := len(extents) - 1; last >= 0 && extents[last].at+extents[last].n <= size {
		return slices.Clip(extents)
	}
	out := make([]extent, 0, len(extents)+1)
	for _, e := range extents {
		if e.at >= size {
			break
		}
		e.n = min(e.n, size-e.at)
		out = append(out, e)
	}
	return out
}

// overlay inserts e into the extents, replacing whatever covered the same byte range.
func overlay(extents []extent, e extent) []extent {
	if e.n == 0 {
		return extents
	}
	end := e.at + e.n
	out := make([]extent, 0, len(extents)+2)
	placed := false
	for _, o := range extents {
		oEnd := o.at + o.n
		if oEnd <= e.at {
			out = append(out, o)
			continue
		}
		if o.at < e.at {
			left := o
			left.n = e.at - o.at
			out = append(out, left)
		}
		if !placed {
			out, placed = append(out, e), true
		}
		if oEnd > end {
			right := o
			if o.at < end {
				right.skip += end - o.at
				right.at, right.n = end, oEnd-end
			}
			out = append(out, right)
		}
	}
	if !placed {
		out = append(out, e)
	}
	return out
}

// apply returns the record that results from applying a frame to r, or nil if the frame is a
// deletion. The second result is false if the frame has no effect, because it is void or older than
// r.
func (r *record) apply(f *frame, segment, pos uint64) (*record, bool) {
	var have record
	if r != nil {
		have = *r
	}
	next := &record{info: f.info, version: f.version, segment: segment, pos: pos, base: []uint64{segment}}
	data := extent{at: f.offset, n: f.dataLen, segment: segment, pos: pos, dataLen: f.dataLen}
	switch f.kind {
	case kindDelete:
		return nil, f.version >= have.version
	case kindPut:
		if f.version < have.version {
			return r, false
		}
		if f.keep > 0 {
			next.base = have.base
			if !slices.Contains(have.base, segment) {
				next.base = append(slices.Clip(have.base), segment)
			}
		}
		next.extents = truncate(have.extents, f.keep)
		switch {
		// The frame was written on top of another version than r, so that version is missing from
		// the log. Mark the f.keep bytes that would come from it as lost (segment 0).
		case f.keep > 0 && f.prev != 0 && f.prev != tagOf(have.version):
			next.extents = []extent{{n: f.keep}}
		case have.info.Size < f.keep:
			next.extents = append(next.extents, extent{at: have.info.Size, n: f.keep - have.info.Size})
		}
		next.extents = truncate(overlay(next.extents, data), f.info.Size)
	case kindCopy:
		if f.version < have.version {
			return r, false
		}
		if f.dataLen == f.info.Size { // a copy of the entire record
			next.extents = overlay(nil, data)
			break
		}
		// This frame copies only a part of the record, so the other bytes must come from r. If r is
		// an older version than the frame, r's bytes are outdated. In that case, mark the other
		// bytes as lost until a later map frame or change supplies them.
		if f.version > have.version {
			next.extents = []extent{{n: f.info.Size}}
		} else {
			next.segment = have.segment
			next.pos = have.pos
			next.base = have.base
			next.extents = have.extents
		}
		next.extents = truncate(overlay(next.extents, data), f.info.Size)
	case kindMap:
		if f.version < have.version {
			return r, false
		}
		next.info, next.extents = f.parts.info, f.parts.extents
	default:
		return r, false
	}
	return next, true
}

// encode returns the record in the format of the index.
func (r *record) encode() []byte {
	b := make([]byte, 0, 64+16*len(r.extents))
	for _, v := range []uint64{
		r.info.Size, r.info.Reserved, r.info.Timestamp.Sec, r.info.Timestamp.Nsec, r.info.UserFlags, r.info.flagsAndIndex(),
		r.version, r.segment, r.pos, uint64(len(r.extents)),
	} {
		b = binary.AppendUvarint(b, v)
	}
	for _, e := range r.extents {
		for _, v := range []uint64{e.at, e.n, e.segment, e.pos, e.dataLen, e.skip} {
			b = binary.AppendUvarint(b, v)
		}
	}
	for _, segment := range r.base {
		b = binary.AppendUvarint(b, segment)
	}
	return b
}

func decodeRecord(b []byte) (*record, error) {
	bad := false
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			bad, b = true, nil
			return 0
		}
		b = b[n:]
		return v
	}
	r := &record{}
	r.info = Info{Size: next(), Reserved: next(), Timestamp: Time{Sec: next(), Nsec: next()}, UserFlags: next()}
	r.info.setFlagsAndIndex(next())
	r.version = next()
	r.segment = next()
	r.pos = next()
	count := next()
	if bad || count > uint64(len(b)) {
		return nil, fmt.Errorf("%w: the index entry of a record cannot be decoded", errIndex)
	}
	r.extents = make([]extent, 0, count)
	for range count {
		r.extents = append(r.extents, extent{next(), next(), next(), next(), next(), next()})
	}
	for len(b) > 0 {
		r.base = append(r.base, next())
	}
	if len(r.base) == 0 { // an older release wrote this index entry, without record.base
		r.base = []uint64{r.segment}
	}
	if bad {
		return nil, fmt.Errorf("%w: the index entry of a record cannot be decoded", errIndex)
	}
	return r, nil
}

// addLiveBytes updates the given per-segment counters of live bytes. If sign is 1, it adds the
// bytes that the record uses in each segment. If sign is -1, it subtracts them. If sign is 0, it
// only ensures that the map has an entry for each of these segments.
func (r *record) addLiveBytes(live map[uint64]int64, sign int64) {
	if r == nil {
		return
	}
	for _, segment := range r.base {
		live[segment] += sign * headerSize
	}
	for _, e := range r.extents {
		if e.segment != 0 {
			live[e.segment] += sign * int64(e.n)
		}
	}
}

// isOnePiece reports whether the record is empty, or consists of one extent that is small enough
// for a single copy frame (copyPiece).
func (r *record) isOnePiece() bool {
	if len(r.extents) == 0 {
		return r.info.Size == 0
	}
	return len(r.extents) == 1 && r.extents[0].n == r.info.Size && r.info.Size <= copyPiece
}

// needs reports whether the record depends on a segment. That is the case if the segment contains
// some of the record's data, or a frame that a rebuild of the index must replay (record.base).
func (r *record) needs(segment uint64) bool {
	return r != nil && (slices.Contains(r.base, segment) || slices.ContainsFunc(r.extents, func(e extent) bool { return e.segment == segment }))
}

// part is a range of a record's bytes.
type part struct{ from, to uint64 }

// smallExtent is a size in bytes below which the overhead of an extent matters. When compaction
// moves an extent, it also moves adjacent extents that are smaller than this, and so merges them.
const smallExtent = 64 << 10

// runsIn returns the byte ranges of the record that must be moved when the given segment is
// compacted. The ranges cover the record's extents in that segment. They also include small
// adjacent extents from other segments, so that the move merges the results of many small appends.
func (r *record) runsIn(segment uint64) (runs []part) {
	var last part
	used := false // whether the range "last" has data in the segment
	for _, e := range r.extents {
		here := e.segment == segment
		if e.segment == 0 || !here && e.n >= smallExtent {
			continue
		}
		if last.to != e.at || e.at+e.n-last.from > copyPiece {
			if used {
				runs = append(runs, last)
			}
			last, used = part{from: e.at}, false
		}
		last.to, used = e.at+e.n, used || here
	}
	if used {
		runs = append(runs, last)
	}
	return runs
}

// partsIn returns the parts of the byte range p that are stored in the given segment.
func (r *record) partsIn(segment uint64, p part) (parts []part) {
	for _, e := range r.extents {
		if e.segment == segment && e.at >= p.from && e.at+e.n <= p.to {
			parts = append(parts, part{e.at, e.at + e.n})
		}
	}
	return parts
}

const (
	// maxExtents is the threshold for merging extents. An append merges trailing extents if the
	// last mergeSize bytes of the record have at least this many. With many small appends, the
	// number of extents in those bytes then grows logarithmically instead of linearly.
	maxExtents = 32
	// mergeSize is the maximum number of bytes that one append rewrites to merge extents.
	mergeSize = 4 << 20
)

// mergeFrom chooses which trailing extents an append of n bytes should rewrite, so that they merge
// into one extent. It returns the index of the first such extent, or len(extents) if nothing should
// be merged.
func mergeFrom(extents []extent, size, n uint64) int {
	count := len(extents)
	// Consider only the extents in the last mergeSize bytes of the record. One append never
	// rewrites more than that.
	first, tail := count, n
	for first > 0 && extents[first-1].segment != 0 && tail+extents[first-1].n <= mergeSize {
		first--
		tail += extents[first].n
	}
	if count-first < maxExtents {
		return count
	}
	sum := n
	end := size
	i := count
	for i > first {
		e := extents[i-1]
		if e.at+e.n != end || e.segment == 0 || sum+e.n > mergeSize || (count-i >= maxExtents/2 && e.n > sum) {
			break
		}
		sum, end = sum+e.n, e.at
		i--
	}
	return i
}
