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
// last. A crash in between leaves a name without a record, which is harmless. The opposite order
// could leave an unlisted record, and Distribution's garbage collection would then delete the blobs
// that it references. A writer that finds a newer entry for its name retries.
//
// # Timestamps
//
// Only a write of new content gives a file a new timestamp, which is newer than everything that the
// writer has read. A change that depends on the current version uses the directly following
// timestamp (format.Timestamp.Next). This applies to Renew, and to the successive writes of an
// upload, which keep the upload's first journal entry. Even if such a change reaches only a
// minority, or arrives late, it cannot override a concurrent deletion or Put.
//
// # Deleting a directory while files are created in it
//
// The deleter appends FENCE and then reads the journal; the creator appends LINK and then reads the
// journal. Both write to a majority and read from a majority, so at least one sees the other's
// entry. A creator whose LINK is not newer than the FENCE retries. A creator with a newer LINK
// links the directory in its parent again, and records that with an UP entry.
//
// The deleter writes tombstones for the files that are older than its fence, and then appends
// CLEAR. It unlinks the directory from its parent only if nothing newer is in it. CLEAR hides
// entries but FENCE does not, so a crash in between leaves a smaller directory and no unlisted
// files.
//
// # Move
//
// Move adds both paths to the content's owner log, writes the destination, and then writes the
// source's tombstone. The tombstone supersedes the moved version and its direct successor, but no
// later version. A crash can leave both paths with the same content. That is safe, because emptying
// the trash reads the record of every path in the owner log.
//
// # Tests
//
// TestModel checks that every path is linearizable. It runs two or three clients on two registries
// and one to three simulated groups, with lost, delayed, and duplicated requests, crashes, and up
// to four minutes of clock skew. mutants_test.go plants bugs that it must find, and
// regression_test.go has the bugs that it has found.
//
//	go test ./internal/distribution/driverfs -run 'TestModel$' -timeout 0 -model.runs=100000
//	go test ./internal/distribution/driverfs -run 'TestModel$' -model.runs=1 -model.trace -model.seed=42 -v
//
// The model makes these assumptions:
//
//   - A request is executed within the grace period of the trash, which is one hour.
//   - No group is restored from a backup that predates the removal of upload tombstones, or the
//     compaction of a journal from which a file was moved away. fsck finds the uploads and dangling
//     names that such a restore brings back.
//   - Clocks differ by less than ten minutes. The code checks this.
//   - If two writers append to one upload at the same time, one may overwrite data that was
//     acknowledged to the other.
//
// # Caching and locks
//
// The package never caches a record, and it refreshes a cached journal before each use. Locks are
// taken in this order: Writer.mu, then FS.mu. Writer.mu is held while chunks are sent.
package driverfs
