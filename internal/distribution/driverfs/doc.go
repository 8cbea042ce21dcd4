// Package driverfs implements the file system that CNCF Distribution's storage driver interface
// expects, on a store.Records. It has files at absolute paths, listable directories, a Move that
// copies no data, a recursive Delete, and writers that any process can resume. The storage driver
// and its checking tools use it.
//
// A file is a record whose name is its path (`file:<path>`). Each directory has a journal of its
// names (`dir:<path>`). The newest entry for a name wins, so the order of entries does not matter,
// and replicas are merged by union. Elliptics has no ordering between groups, no locks, and no
// transactions. The rules below take their place.
//
// A journal has five types of entries (format.EntryType). LINK adds a name, and UNLINK removes it;
// "to link" a file or directory means to add its name to its parent's journal. FENCE announces that
// the directory is being deleted, and CLEAR states that its older files are gone. UP records that
// the directory was linked in its parent.
//
// An upload is a file that has attributes (FS.SetAttrs). Its name is never reused.
//
// # Link before record
//
// Creating X/y appends LINK y to the journal of X, reads the journal again, and writes the record
// last. A crash in between leaves a name without a record, which every reader of a listing must
// skip. The opposite order could leave an unlisted record, and Distribution's garbage collection
// would then delete the blobs that it references. A writer that finds a newer entry for its name
// retries.
//
// Each ancestor without an UP entry is linked in the same way. The levels need no order among
// themselves, so a write takes three round trips at any depth: the appends, the reads, and the
// record. Only an UP entry must wait until the levels above it have been read.
//
// # Damaged journals
//
// If too many replicas of a journal have invalid bytes, any entry may be lost, and those bytes are
// the only sign of it. Whatever needs all names then fails with ErrIncomplete, and writers trust no
// UP entry. Only Checker.CheckListings removes the invalid bytes, in the same write that restores
// the entries.
//
// # Timestamps
//
// A write of new content, such as a Put, takes a new timestamp from the clock. That timestamp is
// newer than everything that the writer has read.
//
// An update of the current version instead takes the timestamp directly after that version's
// (format.Timestamp.Next). It therefore cannot override a concurrent deletion or Put, even if it
// arrives late or reaches only a minority. A mark, File.Keep, and each further write of an upload
// are such updates, and add no journal entry.
//
// # Deleting a directory while files are created in it
//
// The deleter appends FENCE and then reads the journal; the creator appends LINK and then reads the
// journal. Both write to a majority and read from a majority, so at least one sees the other's
// entry. A creator whose LINK is not newer than the FENCE retries. A creator with a newer LINK
// links the directory in its parent again.
//
// The deleter writes tombstones for the files that are older than its FENCE, and then appends
// CLEAR, which hides their names. FENCE itself hides nothing, so a crash before CLEAR leaves no
// unlisted files. Finally, the deleter unlinks the directory from its parent, unless the directory
// contains something newer than the FENCE.
//
// # Move
//
// Move adds both paths to the content's owner log, writes the destination, and then writes the
// source's tombstone. A crash can leave both paths with the same content. That is safe, because
// emptying the trash reads the record of every path in the owner log.
//
// The source's tombstone wins over the moved version and over one concurrent update of it, such as
// File.Keep. It loses to any later version.
//
// # Tests
//
// TestModel checks that every path is linearizable. It runs two or three clients on two registries
// and one to three simulated groups, with lost, delayed, and duplicated requests, crashes, and up
// to four minutes of clock skew. mutants_test.go plants bugs that it must find, and
// regression_test.go has the bugs that it has found.
//
//	ELLIPTICS_TEST_LONG=1 go test ./internal/distribution/driverfs -run 'TestModel$' -timeout 0 -seeds=100000
//	ELLIPTICS_TEST_LONG=1 go test ./internal/distribution/driverfs -run 'TestModel$' -seed=42 -seeds=1 -model.trace -v
//
// The model makes these assumptions:
//
//   - A request is executed within the grace period of the trash, which is one hour.
//   - No group is restored from a backup that still has files whose deletion has been forgotten. A
//     deletion is forgotten when an upload's tombstone is removed, or when compacting a journal
//     drops the name of a moved file. fsck finds the uploads and dangling names that such a restore
//     brings back.
//   - Clocks differ by less than ten minutes. The code checks this.
//   - If two writers append to one upload at the same time, one may overwrite data that was
//     acknowledged to the other.
//
// # Caching and locks
//
// The package never caches a record, and it refreshes a cached journal before each use. Locks are
// taken in this order: Writer.mu, then FS.mu. Writer.mu is held while chunks are sent.
package driverfs
