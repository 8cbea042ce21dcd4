package format

// The Elliptics user flags of a record encode the record's kind, so that a scan can tell the kinds
// apart without reading the records' data.
const (
	flagsMagic    uint64 = 0x454c5247 << 32 // "ELRG"
	FlagsFile            = flagsMagic | 1
	FlagsChunk           = flagsMagic | 2
	FlagsDirLog          = flagsMagic | 3
	FlagsTrash           = flagsMagic | 4
	FlagsOwner           = flagsMagic | 5
	FlagsCursor          = flagsMagic | 6
	FlagsUnlisted        = flagsMagic | 7
	FlagsList            = flagsMagic | 8
	FlagsBallot          = flagsMagic | 9
	// The next two kinds are internal to the backend for Elliptics groups, so RecordKindOf returns
	// RecordForeign for them.
	//
	// FlagsRoutes identifies the topology log, in which a node stores the history of its group's
	// routing table. FlagsMoved identifies an empty tombstone, which replaces a record that was
	// discarded or was moved to another node of its group.
	FlagsRoutes = flagsMagic | 0x81
	FlagsMoved  = flagsMagic | 0x82
)

// RecordKind is the kind of a record according to its user flags.
type RecordKind uint8

// The kinds of records.
const (
	RecordForeign RecordKind = iota // not a record of this package
	RecordFile
	RecordChunk
	RecordDir
	RecordTrash
	RecordOwner
	RecordCursor
	RecordUnlisted
	RecordList
	RecordBallot
)

// String returns the kind in words.
func (k RecordKind) String() string {
	return [...]string{"foreign record", "file record", "chunk", "directory log", "trash log", "owner record", "trash cursor", "unlisted record", "list", "ballot"}[k]
}

// RecordKindOf returns the kind that user flags encode, or RecordForeign if this package did not
// define them.
func RecordKindOf(flags uint64) RecordKind {
	if flags&^0xff != flagsMagic || flags&0xff > uint64(RecordBallot) {
		return RecordForeign
	}
	return RecordKind(flags & 0xff)
}

// IsLog reports whether user flags denote a log. If the replicas of a log differ, they must be
// merged, because even the newest replica may lack entries.
func IsLog(flags uint64) bool {
	switch RecordKindOf(flags) {
	case RecordDir, RecordTrash, RecordOwner, RecordList:
		return true
	}
	return false
}
