// Package engine is a log-structured key-value store that keeps values apart from its index, like
// Bitcask and WiscKey. It stores the records of one backend (one data directory) of an Elliptics
// node, and is independent of the Elliptics protocol. A record is a value of any length with a
// timestamp and some flags. Each Change of a record is atomic.
//
// Each change is appended to a log as an entry called a frame. The log is divided into files called
// segments. An index, kept in a pebble database, has the locations of the records. The directory of
// a store contains:
//
//	00000001-c0ffee00.seg …   segments: frames in a row
//	segments                  the names of all segments
//	index/                    pebble: key → record, segment → live bytes,
//	                          log position
//	index-new/                an unfinished rebuild of the index
//	index-old/                the old index while a new one replaces it
//	index-damaged             makes the next Open rebuild the index
//	losses                    the segments that have lost acknowledged changes
//	reserve-1 …               reserved space for operations on a full disk
//	LOCK                      held by the process that uses the store
//
// A frame consists of a 160-byte header, a checksum table, and data. Integers are little-endian.
// The columns below are the offset, the length, and the content:
//
//	  0  4  "ELS", version 1
//	  4  4  CRC-32C of bytes 8 to 160, continued from the segment's salt
//	  8  8  sequence number of the frame
//	 16 64  key
//	 80  1  kind: 1 put, 2 delete, 3 copy, 4 void, 5 map
//	 81  3  upper bound on the number of earlier frames that were not yet
//	        durable when this frame was written
//	 84  4  CRC-32C of the table
//	 88  5  length of the data
//	 93  3  put: tag of the record version that it changes (tagOf), or 0
//	 96  8  offset of the data in the record
//	104  8  size of the record afterwards
//	112  8  Info.Reserved
//	120 16  timestamp: seconds, nanoseconds
//	136  8  user flags
//	144  2  flags
//	146  6  Info.Index
//	152  8  put: "keep", the size to which the record is truncated first
//	        delete, copy, map: "version", the sequence number of the change
//	        void: 1 if the frame is a marker (markVersion)
//	160  -  table: a CRC-32C for each 64 KiB of data
//	        data
//
// For frames over 128 KiB, the header and the table are written last, because the checksums are
// computed while the data is written.
//
// A put frame truncates the record to "keep" bytes, writes the frame's data at its offset, and sets
// the new size. Gaps read as zeros. An append therefore never has to rewrite the record; the record
// becomes a list of extents in several frames. If damage has destroyed the previous version of the
// record, the kept bytes count as lost. They are never taken from an older version.
//
// Compaction moves a record's bytes by writing copy frames. If it moves only a part of the record,
// it also writes a map frame, which lists the locations of all parts. Without the map, the record
// could not be reconstructed once the compacted segment is gone. A void frame replaces a frame that
// could not be written, or that recovery has dropped. A marker is an empty void frame that
// compaction appends to confirm the earlier frames as durable.
//
// Each segment has a salt, a random number in its file name that seeds the header checksums. After
// damage, recovery searches for the next valid header. Without the salt, that search could find
// forged frames that a client has stored inside a record.
//
// # Index
//
// The segments are the source of truth. The index has no write-ahead log of its own, and refers
// only to frames on stable storage. The index records the log position up to which it is complete,
// and Open replays the log from that position. A lost or damaged index is rebuilt from the frame
// headers of all segments. The old index is kept until the new index is complete, and the next Open
// resumes an interrupted rebuild. Write errors are hidden from pebble, which would end the process
// or retry forever; see indexFS.
//
// # Durability and recovery
//
// A change is acknowledged when its frame and all earlier frames are on stable storage. After a
// crash, an unacknowledged change is either entirely present or entirely absent, and is present
// only if all earlier changes are. Consecutive changes can therefore share a sync; see
// Change.Deferred.
//
// After a failed sync, Linux serves data from memory that the disk does not have, and later syncs
// succeed without writing that data. Open therefore trusts a frame only if the frame is confirmed
// as durable. A frame is confirmed if the index covers it, or if the header of a later frame says
// that it had been synced. Open verifies, rewrites and syncs the unconfirmed frames, which amount
// to at most Options.MaxUnsynced bytes. If that fails, reads of the affected records fail.
//
// If a frame is missing, recovery checks whether a later frame confirms it as durable. If so, the
// disk has lost the frame: the later frames are kept, and the missing bytes are reported as
// damaged. If not, a crash has truncated the log: the later frames were never acknowledged, and are
// dropped.
//
// Open never silently continues with less data. If a segment is missing or truncated and the index
// knows its contents, reads of those records fail with ErrCorrupt. If the contents are unknown,
// because the end of the log or the index is also lost, Open fails with ErrLoss unless
// Options.AcceptLoss is set. A read error is not mistaken for the end of the log.
//
// # Bad sectors
//
// A read that keeps failing with EIO, while uncached reads elsewhere succeed, has hit a bad sector,
// and returns ErrCorrupt. If all reads fail, the disk is unavailable, and the error stays as it is.
// Nothing is discarded in either case. Compaction keeps a segment with unreadable headers or live
// data. A bad sector in the index causes a rebuild; if that fails, the old index stays in use.
//
// The page cache can hide damage until the next boot; see DB.CheckDisk.
//
// # Compaction and full disks
//
// Live data is data that the current version of a record needs; all other data is dead, or garbage.
// Compaction moves the live data of a segment to the end of the log, and removes the segment.
// Tombstones are live as long as an older segment may contain their key.
//
// On a full disk, the store can still be opened, read and closed, records can be deleted, and
// compaction releases space. These operations use the reserve, a set of preallocated files that are
// removed one at a time. A write may use the reserve too, if it is part of an operation that
// releases space (Change.UseReserve). If the reserve is not enough, such a change waits for
// compaction.
//
// Changes can never use up the room that is needed to release space. Half of the reserve is kept
// for compaction and the index, which never need more at once, whatever the size of the store. Of
// the other half, a change may use more the sooner it releases space (see reserveForRemoval).
//
// # Locks and closing
//
// A key's lock is taken before DB.mu. The only file I/O under DB.mu is to create a segment, and to
// allocate or release disk space. Close takes at most ten seconds, whatever the disk does.
package engine
