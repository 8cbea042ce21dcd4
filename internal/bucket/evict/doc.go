// Package evict keeps the least recently used blobs only in the bucket, and reads them from there.
//
// If Options.Local is set, the process that runs the backup evicts a blob by replacing its record
// with a record that names an object in the bucket (evictor.go). If Options.Local is 0, evicted
// blobs are copied back to the disk (reload.go). Every process reads evicted blobs through Objects.
//
// A sweep, the daily cleanup of the bucket, must never delete an evicted blob's object. A sweep
// first condemns objects (marks them for deletion), and then spares those whose blobs have a record
// in the registry. The evictor first checks that the blob has a record, and then that its object is
// not condemned. So either the sweep sees the record, or the evictor sees the mark.
//
// A survey (survey.go) is a daily comparison of the records of all evicted blobs with a listing of
// the bucket. A round is one cycle of the backup, which writes a snapshot if the registry has
// changed. Package bucket defines the other terms.
package evict
