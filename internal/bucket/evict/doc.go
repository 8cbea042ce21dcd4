// Package evict keeps the least recently used blobs only in the bucket, and reads them from there.
//
// If Options.Local is set, the process that runs the backup evicts a blob by replacing its record
// with a record that names an object in the bucket (evictor.go). The evictor first reads the blob's
// record, and then checks that no sweep (a cleanup of the bucket) has marked the object for
// deletion. A sweep first marks objects, and then reads the records. Either the sweep sees the
// record and keeps the object, or the evictor sees the mark. A daily survey (survey.go) compares
// the records of evicted blobs with a listing of the bucket. If Options.Local is 0, evicted blobs
// are copied back to the disk (reload.go). Every process reads evicted blobs through Objects.
package evict
