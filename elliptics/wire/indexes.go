package wire

// IndexFlags are the flags of an IndexRequest.
type IndexFlags uint32

// Flags of INDEXES_UPDATE. Without a flag, the given tags replace all existing tags of the object.
const (
	IndexAdd    IndexFlags = 4  // add the given tags
	IndexRemove IndexFlags = 16 // remove the given tags
)

// These are the flags of INDEXES_FIND. A request has either IndexIntersect or IndexUnite. Callers
// do not set indexMore, because IndexFind.Append does that.
const (
	IndexIntersect IndexFlags = 1 // find the objects that have all of the given tags
	IndexUnite     IndexFlags = 2 // find the objects that have any of the given tags
	indexMore      IndexFlags = 8 // another element of IndexFind.Blocks follows
)

// These are the flags of an entry of INDEXES_INTERNAL, the command that changes a tag's shard. An
// entry has exactly one of EntryInsert, EntryRemove, and EntryDropAll.
const (
	EntryInsert  uint64 = 1
	EntryRemove  uint64 = 2
	EntryDropAll uint64 = 4  // remove the entire shard table
	EntryCapped  uint64 = 32 // with EntryInsert: keep the newest IndexEntry.Limit entries
)

const (
	indexHeadSize  = 136
	indexEntrySize = 124
)

// IndexRequest is the payload of INDEXES_UPDATE, which changes the tags of an object, and of
// INDEXES_INTERNAL, which changes index shards directly. The payload of INDEXES_FIND is a sequence
// of IndexRequests; see IndexFind.
//
// Shard is the number of an index shard, and ShardCount is the number of shards per tag. Only
// INDEXES_INTERNAL sets them, to the same values as in each of its Entries.
type IndexRequest struct {
	// ID is the object whose tags are changed, and Group is the object's group. INDEXES_FIND has no
	// such object, and repeats Entries[0].ID here.
	ID                ID
	Group             uint32 // 0 in INDEXES_INTERNAL
	Flags             IndexFlags
	Shard, ShardCount uint32
	Entries           []IndexEntry
}

// IndexEntry describes one tag in an IndexRequest.
type IndexEntry struct {
	// ID identifies the tag in INDEXES_UPDATE. In the other commands, it identifies one of the
	// tag's index shards.
	ID                ID
	Flags             uint64 // what INDEXES_INTERNAL does to the shard, such as EntryInsert
	Limit             uint32 // how many objects the shard may keep, if EntryCapped is set
	Shard, ShardCount uint32
	Data              []byte // the data to store with this tag of the object
}

// Append writes r to dst.
func (r *IndexRequest) Append(dst []byte) []byte { return r.append(dst, r.Flags) }

func (r *IndexRequest) append(dst []byte, flags IndexFlags) []byte {
	dst = append(dst, r.ID[:]...)
	dst = le.AppendUint32(dst, r.Group)
	dst = le.AppendUint64(dst, 0)
	dst = le.AppendUint32(dst, uint32(flags))
	dst = le.AppendUint32(dst, r.Shard)
	dst = le.AppendUint32(dst, r.ShardCount)
	dst = append(dst, make([]byte, 40)...)
	dst = le.AppendUint64(dst, uint64(len(r.Entries)))
	for i := range r.Entries {
		e := &r.Entries[i]
		dst = append(dst, e.ID[:]...)
		dst = le.AppendUint64(dst, e.Flags)
		dst = le.AppendUint32(dst, e.Limit)
		dst = le.AppendUint32(dst, e.Shard)
		dst = le.AppendUint32(dst, e.ShardCount)
		dst = append(dst, make([]byte, 32)...)
		dst = le.AppendUint64(dst, uint64(len(e.Data)))
		dst = append(dst, e.Data...)
	}
	return dst
}

// Decode reads r from the whole of src. The data of the entries aliases src.
func (r *IndexRequest) Decode(src []byte) error {
	rest, err := r.decode(src)
	if err == nil && len(rest) != 0 {
		err = malformed("%d trailing bytes after an index request", len(rest))
	}
	return err
}

func (r *IndexRequest) decode(src []byte) (rest []byte, err error) {
	if len(src) < indexHeadSize {
		return nil, short("index request", len(src), indexHeadSize)
	}
	*r = IndexRequest{
		Group:      le.Uint32(src[64:]),
		Flags:      IndexFlags(le.Uint32(src[76:])),
		Shard:      le.Uint32(src[80:]),
		ShardCount: le.Uint32(src[84:]),
	}
	copy(r.ID[:], src)
	count := le.Uint64(src[128:])
	src = src[indexHeadSize:]
	if count > uint64(len(src)/indexEntrySize) {
		return nil, malformed("index request announces %d entries in %d bytes", count, len(src))
	}
	r.Entries = make([]IndexEntry, count)
	for i := range r.Entries {
		if len(src) < indexEntrySize {
			return nil, short("index entry", len(src), indexEntrySize)
		}
		e := &r.Entries[i]
		copy(e.ID[:], src)
		e.Flags = le.Uint64(src[64:])
		e.Limit = le.Uint32(src[72:])
		e.Shard = le.Uint32(src[76:])
		e.ShardCount = le.Uint32(src[80:])
		size := le.Uint64(src[116:])
		src = src[indexEntrySize:]
		if size > uint64(len(src)) {
			return nil, malformed("index entry announces %d bytes of data, %d follow", size, len(src))
		}
		e.Data, src = src[:size:size], src[size:]
	}
	return src, nil
}

// IndexFind is the payload of an INDEXES_FIND request. Each element of Blocks searches one shard
// number: for example, shard 3 of every tag in the query. All shards in one request must belong to
// the same backend.
type IndexFind struct {
	Blocks []IndexRequest
}

// Append writes f to dst. It sets indexMore in all blocks but the last one.
func (f *IndexFind) Append(dst []byte) []byte {
	for i := range f.Blocks {
		b := &f.Blocks[i]
		flags := b.Flags &^ indexMore
		if i < len(f.Blocks)-1 {
			flags |= indexMore
		}
		dst = b.append(dst, flags)
	}
	return dst
}

// Decode reads f from the whole of src. The data of the entries aliases src.
func (f *IndexFind) Decode(src []byte) error {
	f.Blocks = nil
	for more := true; more; {
		var b IndexRequest
		var err error
		if src, err = b.decode(src); err != nil {
			return err
		}
		more = b.Flags&indexMore != 0
		b.Flags &^= indexMore
		f.Blocks = append(f.Blocks, b)
	}
	if len(src) != 0 {
		return malformed("%d trailing bytes after the last block of a search", len(src))
	}
	return nil
}

// IndexReply is the payload of INDEXES_UPDATE and INDEXES_INTERNAL replies. It reports the result
// of the change to each index shard.
type IndexReply struct {
	Entries []IndexResult
}

// IndexResult is one entry of an IndexReply. It holds either the ID of an index shard with the
// status of its change, or the ID of an object that was evicted from a shard.
type IndexResult struct {
	ID     ID
	Status int32 // 0, a negative errno number, or IndexPushedOut
}

// IndexPushedOut is the status of an object that was evicted from an index shard, because an
// insertion with EntryCapped exceeded the shard's limit.
const IndexPushedOut = 1

const (
	indexReplySize  = 48
	indexResultSize = 84
)

// Append writes r to dst.
func (r *IndexReply) Append(dst []byte) []byte {
	dst = append(dst, make([]byte, 40)...)
	dst = le.AppendUint64(dst, uint64(len(r.Entries)))
	for i := range r.Entries {
		dst = append(dst, r.Entries[i].ID[:]...)
		dst = le.AppendUint32(dst, uint32(r.Entries[i].Status))
		dst = append(dst, make([]byte, 16)...)
	}
	return dst
}

// Decode reads r from the whole of src.
func (r *IndexReply) Decode(src []byte) error {
	if len(src) < indexReplySize {
		return short("index answer", len(src), indexReplySize)
	}
	count := le.Uint64(src[40:])
	src = src[indexReplySize:]
	if len(src)%indexResultSize != 0 || count != uint64(len(src)/indexResultSize) {
		return malformed("index answer announces %d entries in %d bytes", count, len(src))
	}
	r.Entries = make([]IndexResult, count)
	for i := range r.Entries {
		copy(r.Entries[i].ID[:], src)
		r.Entries[i].Status = int32(le.Uint32(src[64:]))
		src = src[indexResultSize:]
	}
	return nil
}
