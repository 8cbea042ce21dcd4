// Package driverfs keeps a small filesystem in a store.Store: files at absolute
// paths, directories that can be listed, a Move that copies nothing, a recursive
// Delete, and writers that can be closed and resumed, by another process as well.
// The storage driver works on it, and so do the tools that check what it stored.
//
// A file is a record whose name is its path (`file:<path>`). Each directory has a
// journal of its names (`dir:<path>`); the newest entry of a name wins, so that
// replicas with the entries in different orders mean the same, and merging them
// is a union. Elliptics has no order between groups, no lock and no transaction;
// the rules below take their place.
//
// # Link before record
//
// Creating X/y appends LINK y to X's journal, reads the journal again, and writes
// the record last. A crash in between leaves a name without a record, which is
// harmless. A record that no directory lists would be invisible to Distribution's
// garbage collection, which would then delete what it refers to. A writer that
// finds a newer entry of its name starts over.
//
// # Timestamps
//
// Only who writes a file gives it a new timestamp, newer than all that was read. What
// depends on the version that was read has the next one (format.Timestamp.Next): the
// states of an upload, which is linked once, and a renewal, which changes the
// modification time. Where only a minority has taken it, or takes it late, it hides
// neither a deletion nor a file that was put meanwhile.
//
// # Deleting a directory while files are created in it
//
// The deleter appends FENCE and then reads; the creator appends LINK and then
// reads. Both write to a majority and read from one, so at least one sees the
// other. A creator that sees a fence as new as itself starts over; one that is newer
// links the directory in its parent again, and notes that with an UP entry. The
// deleter writes tombstones for what is older than its fence, then CLEAR, and takes
// the directory out of its parent only if nothing newer is in it. FENCE hides
// nothing, CLEAR does: a crash in the middle leaves a smaller directory, not files
// that no directory lists.
//
// # Move
//
// Move notes both paths in the content's owner journal, writes the destination,
// then the source's tombstone. Its timestamp is just above that of the version after
// the one that was moved. A crash can leave both paths alive with one content, which is safe:
// emptying the trash reads the record of every path that the journal names.
//
// # Tests
//
// TestModel compares two or three users on two registries and one to three simulated
// groups with a plain filesystem, with lost, late and repeated requests, kills,
// and clocks that differ by up to four minutes. Each path must be linearizable.
// mutants_test.go plants bugs that it must find; regression_test.go has those that it found.
//
//	go test ./internal/distribution/driverfs -run 'TestModel$' -timeout 0 -model.runs=100000
//	go test ./internal/distribution/driverfs -run 'TestModel$' -model.runs=1 -model.trace -model.seed=42 -v
//
// It assumes, and never breaks, that a request is executed within the trash's grace
// period (one hour); that no group is restored from a backup older than the
// tombstones of uploads, or than a move that was compacted (fsck finds the uploads,
// and the names without a file, that come back); that clocks differ
// by less than ten minutes, which is checked; and that of two writers of one upload
// at the same moment one may win over what the other was told is stored.
//
// The package never caches a record, and a cached journal of a directory is always
// brought up to date before it is believed.
//
// Locks are taken in this order: Writer.mu, then FS.mu.
// Writer.mu is held while its chunks are sent.
package driverfs
