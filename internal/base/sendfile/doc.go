// Package sendfile lets Linux send checksummed content from the page cache to a socket, without
// copying it, and without verifying it again for every client of a rollout.
//
// A verdict records that some blocks of a file have matched their checksums in the page cache. It
// holds under four conditions:
//
//  1. The pages are still cached (cachestat), so sending them does not wait for a disk.
//  2. The process has read nothing from any disk since before the verification (ru_inblock, which
//     includes read-ahead).
//  3. Nobody else has had the file open since before the verification. A momentary write lease
//     proves that no other descriptor or mapping exists, and inotify reports every later open.
//  4. The verification is less than five seconds old, which limits the harm of a fault in memory.
//
// # Why the bytes are the verified ones
//
// The file's owner never overwrites content. A verified page can therefore change only if it is
// evicted and read again, or if somebody else changes the file. A read by this process breaks
// condition 2. A read or a write by anybody else needs a descriptor or a mapping, which breaks
// condition 3. The kernel updates both counters before the new bytes can be seen.
//
// A page could be replaced between a check and a send, so the order is reversed. sendfile first
// puts references to the pages into a pipe, where they cannot be evicted. The counters are checked
// next, and only then does splice move the references to the socket.
//
// Only truncate(2) changes a file without opening it. If the file grows again, its lost end reads
// as zeros, without a read from the disk. A verdict therefore has a witness, which is its last byte
// that is not zero. A truncation that changes any of the verdict's bytes also clears the witness.
//
// # What remains
//
// The client's check of the digest must catch a bit that flips in memory, and another program's
// write to a page that already waits in a socket. The same applies to a privileged program that
// uses a descriptor for which the kernel reports no open, as a debugger or a fanotify listener can.
//
// The conditions need Linux 6.5, and ext4 or XFS. Other file systems may read through another
// process, or change behind the page cache. Wherever a condition fails or cannot be checked, the
// package returns ErrDeclined, and the caller reads, verifies, and writes the content itself.
package sendfile
