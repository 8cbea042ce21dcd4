package wire

// IteratorAction is the action of an ITERATOR request.
type IteratorAction uint32

// These are the iterator actions. All of them except IteratorStart apply to the running iterator
// that IteratorRequest.Number identifies.
const (
	IteratorStart    IteratorAction = 1
	IteratorPause    IteratorAction = 2
	IteratorContinue IteratorAction = 3
	IteratorCancel   IteratorAction = 4
)

// IteratorType is the destination of an iterator's records.
type IteratorType uint32

// These are the iterator types. Servers reject IteratorDisk with ErrNotSupported.
const (
	IteratorDisk       IteratorType = 1
	IteratorNetwork    IteratorType = 2 // send the records to the client
	IteratorServerSend IteratorType = 3 // copy the records to IteratorRequest.Groups
)

// IteratorFlags select which records an iterator visits, and which of their fields it sends.
type IteratorFlags uint64

// These are the iterator flags. IteratorMove and IteratorOverwrite apply only to iterators of the
// type IteratorServerSend.
const (
	IteratorData      IteratorFlags = 1 << 0 // include the records' data
	IteratorKeyRange  IteratorFlags = 1 << 1 // visit only the keys within IteratorRequest.Ranges
	IteratorTimeRange IteratorFlags = 1 << 2 // visit only the records with timestamps from IteratorRequest.Begin to End
	IteratorNoMeta    IteratorFlags = 1 << 3 // ask to omit timestamps and user flags; servers ignore this flag
	IteratorMove      IteratorFlags = 1 << 4
	IteratorOverwrite IteratorFlags = 1 << 5
)

// IDRange is a range of ids, both ends included.
type IDRange struct{ First, Last ID }

// Contains reports whether id lies in the range.
func (r IDRange) Contains(id ID) bool { return r.First.Compare(id) <= 0 && id.Compare(r.Last) <= 0 }

// EndOfTime is later than every other timestamp. Use it as IteratorRequest.End for a time range
// without an upper bound.
var EndOfTime = Time{Sec: 1<<64 - 1, Nsec: 1<<64 - 1}

// IteratorRequest is the payload of an ITERATOR request.
type IteratorRequest struct {
	Number      uint64 // the iterator to pause, continue, or cancel; 0 to start one
	Action      IteratorAction
	Begin, End  Time // the inclusive bounds for the records' timestamps, if IteratorTimeRange is set
	Type        IteratorType
	Flags       IteratorFlags
	SendTimeout uint32    // the timeout for copying one record, in seconds, if Type is IteratorServerSend
	Ranges      []IDRange // the keys to visit, if IteratorKeyRange is set
	Groups      []uint32  // the groups to copy the records to, if Type is IteratorServerSend
}

const (
	iteratorRequestSize = 104
	idRangeSize         = 2 * IDSize
	// IteratorReplySize is the length of an IteratorReply without the data, in bytes.
	IteratorReplySize = 140
)

// Append writes r to dst.
func (r *IteratorRequest) Append(dst []byte) []byte {
	dst = le.AppendUint64(dst, r.Number)
	dst = le.AppendUint32(dst, uint32(r.Action))
	dst = le.AppendUint64(dst, uint64(len(r.Ranges)))
	dst = appendTime(dst, r.Begin)
	dst = appendTime(dst, r.End)
	dst = le.AppendUint32(dst, uint32(r.Type))
	dst = le.AppendUint64(dst, uint64(r.Flags))
	dst = le.AppendUint32(dst, uint32(len(r.Groups)))
	dst = le.AppendUint32(dst, r.SendTimeout)
	dst = append(dst, make([]byte, 32)...)
	for i := range r.Ranges {
		dst = append(dst, r.Ranges[i].First[:]...)
		dst = append(dst, r.Ranges[i].Last[:]...)
	}
	for _, g := range r.Groups {
		dst = le.AppendUint32(dst, g)
	}
	return dst
}

// Decode reads r from the whole of src.
func (r *IteratorRequest) Decode(src []byte) error {
	if len(src) < iteratorRequestSize {
		return short("iterator request", len(src), iteratorRequestSize)
	}
	*r = IteratorRequest{
		Number:      le.Uint64(src),
		Action:      IteratorAction(le.Uint32(src[8:])),
		Begin:       timeAt(src[20:]),
		End:         timeAt(src[36:]),
		Type:        IteratorType(le.Uint32(src[52:])),
		Flags:       IteratorFlags(le.Uint64(src[56:])),
		SendTimeout: le.Uint32(src[68:]),
	}
	ranges, groups := le.Uint64(src[12:]), uint64(le.Uint32(src[64:]))
	src = src[iteratorRequestSize:]
	if ranges > uint64(len(src)/idRangeSize) || ranges*idRangeSize+groups*4 != uint64(len(src)) {
		return malformed("iterator request announces %d ranges and %d groups in %d bytes", ranges, groups, len(src))
	}
	if ranges > 0 {
		r.Ranges = make([]IDRange, ranges)
		for i := range r.Ranges {
			copy(r.Ranges[i].First[:], src)
			copy(r.Ranges[i].Last[:], src[IDSize:])
			src = src[idRangeSize:]
		}
	}
	for ; len(src) > 0; src = src[4:] {
		r.Groups = append(r.Groups, le.Uint32(src))
	}
	return nil
}

// IteratorReply describes one record that an iterator returns. If the request had the flag
// IteratorData, the record's data follows the IteratorReply in the packet.
type IteratorReply struct {
	Number      uint64 // identifies the iterator; see IteratorRequest.Number
	Key         ID
	Status      int32 // 0, or IteratorKeepAlive: the packet has no record
	Timestamp   Time
	UserFlags   uint64
	Size        uint64 // size of the record, even if its data is not sent
	Iterated    uint64 // records visited so far
	Total       uint64 // number of records in the backend
	RecordFlags uint64
}

// IteratorKeepAlive is the status of a packet without a record, which an iterator sends while it
// skips many records.
const IteratorKeepAlive = 1

// Append writes the 140 bytes of r to dst.
func (r *IteratorReply) Append(dst []byte) []byte {
	dst = le.AppendUint64(dst, r.Number)
	dst = append(dst, r.Key[:]...)
	dst = le.AppendUint32(dst, uint32(r.Status))
	dst = appendTime(dst, r.Timestamp)
	dst = le.AppendUint64(dst, r.UserFlags)
	dst = le.AppendUint64(dst, r.Size)
	dst = le.AppendUint64(dst, r.Iterated)
	dst = le.AppendUint64(dst, r.Total)
	dst = le.AppendUint64(dst, r.RecordFlags)
	return le.AppendUint64(dst, 0)
}

// Decode reads r from the first 140 bytes of src. It does not compare Size with the length of the
// data that follows.
func (r *IteratorReply) Decode(src []byte) error {
	if len(src) < IteratorReplySize {
		return short("iterator answer", len(src), IteratorReplySize)
	}
	r.Number = le.Uint64(src)
	copy(r.Key[:], src[8:])
	r.Status = int32(le.Uint32(src[72:]))
	r.Timestamp = timeAt(src[76:])
	r.UserFlags = le.Uint64(src[92:])
	r.Size = le.Uint64(src[100:])
	r.Iterated = le.Uint64(src[108:])
	r.Total = le.Uint64(src[116:])
	r.RecordFlags = le.Uint64(src[124:])
	return nil
}

func appendTime(dst []byte, t Time) []byte {
	return le.AppendUint64(le.AppendUint64(dst, t.Sec), t.Nsec)
}

func timeAt(src []byte) Time { return Time{le.Uint64(src), le.Uint64(src[8:])} }
