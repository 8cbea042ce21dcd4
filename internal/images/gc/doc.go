// Package gc removes unreferenced data while clients push and pull. It removes layers that no
// manifest refers to, deleted images that can no longer be restored, abandoned uploads, and images
// that retention rules no longer keep.
//
// The collector does not use mark and sweep. Instead, each object has a list of back-references,
// which names the objects that use it. An operation that may turn an object into garbage first
// schedules a review: a later check of that list (db.DB.ScheduleReviews). Each run of the collector
// executes the reviews that are due.
//
// Blobs and links are removed in two phases. (A link is the record that makes a blob readable in
// one repository.) The first review that finds the object unreferenced condemns it, that is, marks
// it for deletion. A second review follows a grace period later. If the object is still
// unreferenced, that review replaces it with a tombstone.
//
// The package also uses these terms:
//
//   - The grace period (db.Options.Grace) is how long unreferenced data is kept, and how long a
//     deleted manifest can be restored.
//   - To erase a deleted manifest is to remove its content, so that it can no longer be restored.
//   - An immediate run (RunOptions.Now) does not wait for grace periods.
//   - A purge removes one manifest or blob without a grace period.
package gc
