// Package running stores which images run in which environment, such as a Kubernetes cluster.
// Retention and the mirror's eviction keep those images.
//
// All data is in one list (db.RunningList), so a reader gets a consistent state from one cached
// read. The list has two kinds of entries:
//
//	" ENVIRONMENT"                       the last report; the value is the reporter
//	"REPOSITORY REFERENCE ENVIRONMENT"   a tag or digest; Size is its state
//
// An image is protected for as long as it has an entry, in any state. Time alone never removes an
// entry. Only a report does, so the protection outlasts a reporter that has stopped.
//
//	          a report omits it               a report omits it seven days later
//	listed ----------------------> departed -------------------------------------> removed
//	   |                              ^
//	   | a suspicious report omits it | Confirm
//	   +-------> unconfirmed ---------+
//
// Reports need no lock. A report removes an entry with the timestamp of the version that it has
// read, so a concurrent report that lists the image again always wins.
package running
