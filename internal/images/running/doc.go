// Package running stores which images run in which environment, such as a Kubernetes cluster.
// Retention and the mirror's eviction keep those images, and garbage collection keeps them
// restorable after a deletion. A client, the reporter, regularly sends a report, which is the
// complete list of the images that run in one environment.
//
// All data is in one list (db.RunningList), so a reader gets a consistent state from one cached
// read. The list has two kinds of entries:
//
//	" ENVIRONMENT"                       the header: the time and the user of the last report
//	"REPOSITORY REFERENCE ENVIRONMENT"   a tag or digest; the field Size holds its state
//
// An entry also records whether a report has ever found its image in the registry. That tells a
// lost image from a mistyped name, even after a recovery, which restores no trace of deletions.
//
// An image is protected for as long as it has an entry, in any state. An entry never expires by
// itself: only a later report or Remove deletes it. The protection therefore continues if the
// reporter stops.
//
// A report is suspicious if it is partial, is much shorter than the previous report, or has lost
// all digests. An operator must then confirm that the omitted images have stopped running. An entry
// goes through these states:
//
//	          a report omits it               a report omits it seven days later
//	listed ----------------------> departed -------------------------------------> removed
//	   |                              ^
//	   | a suspicious report omits it | Confirm
//	   +-------> unconfirmed ---------+
//
// Reports need no lock. A report removes an entry by writing a tombstone with the timestamp of that
// entry, rather than the current time. If a concurrent report lists the image again, its new entry
// is therefore newer than the tombstone, and wins.
package running
