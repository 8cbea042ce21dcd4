// Package distgc collects the garbage in Distribution's layout while clients push. It has both
// halves of the protocol: Collect for the command, and Keeper for the storage driver.
//
// A push writes its link, and then reads the marks. The collector writes the marks, and then reads
// the links. One of them therefore sees the other, whatever their clocks or a cache of descriptors
// say. The grace period only keeps running pushes from being refused.
//
// # The collector
//
//  1. It surveys the store. The roots are the tags, all revisions unless untagged manifests are to
//     be deleted, and each referrer whose subject's revision exists.
//  2. It remembers the versions of the unused files whose marks are older than the grace period.
//     Those are ripe.
//  3. It surveys the links again. Every link other than a ripe version is now a root.
//  4. It sweeps the ripe versions that are still unused, from the top down, so that an interruption
//     leaves no manifest without its parts.
//  5. It keeps the marked files that are in use, and marks the other unused files.
//
// There is no lock and no state besides the marks, so any number of collectors can run or crash.
// Package driverfs decides the race between sweeping and keeping one file.
//
// # The driver
//
//  1. A request that finds a marked file keeps it with everything below it, unless it only pulls or
//     deletes. If a part is gone, the file counts as missing, so that the client sends it.
//  2. Before it writes a link, the driver keeps what the link points to. A refusal therefore moves
//     no tag, and turns a mount into an upload.
//  3. After the last link of a manifest's push, it keeps the image again, until one pass finds no
//     mark. Only this step is needed for safety.
//
// A pass reads from the top down, because a survey cannot follow a manifest that is swept in some
// groups at that moment. It never restores a deleted link.
package distgc
