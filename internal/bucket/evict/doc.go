// Package evict keeps the least recently used blobs only in the bucket, and reads them from there.
//
// With Options.Local, the backup's leaseholder replaces the records of those blobs with records
// that name an object (evictor.go). It first reads a record, and then lists the sweeps. A sweep
// reads the records after it has condemned objects, so one of the two sees the other. A daily
// survey (survey.go) compares the evicted records with a listing. Without Options.Local, the blobs
// return to the disk (reload.go). Every process reads evicted blobs through Objects.
package evict
