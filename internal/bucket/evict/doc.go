// Package evict keeps the least recently used blobs only in the bucket, and reads them from there.
//
// If Options.Local is set, the process that runs the backup evicts a blob by replacing its record
// with a record that names an object in the bucket (evictor.go). If Options.Local is 0, evicted
// blobs are copied back to the disk (reload.go). Every process reads evicted blobs through Objects.
// Blobs that are damaged on the disk are copied back too (heal.go).
//
// A sweep must never delete an evicted blob's object. A sweep first condemns objects, and then
// spares those whose blobs have a record in the registry. The evictor first checks that the blob
// has a record, and then that its object is not condemned. So either the sweep sees the record, or
// the evictor sees the mark.
//
// A survey (survey.go) is a daily comparison of the records of all evicted blobs with a listing of
// the bucket. Package bucket defines the other terms, such as sweep, condemn, and round.
package evict
