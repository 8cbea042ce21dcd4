// Package gc removes unreferenced data while clients push and pull: layers that no manifest refers
// to, deleted images that can no longer be restored, abandoned uploads, and images that retention
// rules expire.
//
// The collector uses reference listing with a time-ordered review queue instead of mark and sweep.
// Every operation that may leave garbage first schedules a review of the affected object
// (db.DB.ScheduleReviews). Each run executes the reviews that are due by reading the
// back-references of their objects. An unreferenced link or blob is removed in two phases: it is
// condemned (marked for deletion), and replaced with a tombstone if it is still unreferenced a
// grace period later.
//
// A link is the record that makes a blob readable in one repository. The grace period
// (db.Options.Grace) is how long unreferenced data is kept, and how long a deleted manifest can be
// restored. To erase a deleted manifest is to remove its content, so that it can no longer be
// restored. An immediate run (RunOptions.Now) does not wait for grace periods. A purge removes one
// manifest or blob without a grace period.
package gc
