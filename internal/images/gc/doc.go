// Package gc removes unreferenced data while clients push and pull. It removes layers that no
// manifest refers to, deleted images that can no longer be restored, abandoned uploads, and images
// that retention rules no longer keep.
//
// The collector does not use mark and sweep. Instead, each object has a list of back-references,
// which names the objects that use it. An operation that may turn an object into garbage first
// schedules a review: a later check of that list (db.DB.ScheduleReviews). Each run of the collector
// executes the reviews that are due.
//
// A link is removed in two phases. The first review that finds it unreferenced condemns it, usually
// within an hour after its last manifest was deleted. A second review follows a grace period later.
// If the link is still unreferenced, that review replaces it with a tombstone. A blob is removed
// with its last link.
//
// Purges, evictions, and immediate runs remove the same objects without these waits. mode.go says
// what each mode keeps, uses.go finds an object's users, and remove.go removes an unused object.
//
// The package also uses these terms:
//
//   - The grace period (db.Options.Grace) is how long unreferenced data is kept, and how long a
//     deleted manifest can be restored.
//   - To erase a deleted manifest is to remove its content, so that it can no longer be restored.
//   - An immediate run (RunOptions.Now) does not wait for grace periods.
//   - An orphan is an untagged manifest that belonged to a deleted index or image, and that nothing
//     else refers to.
//   - A suspect is a blob that may be garbage.
//   - A budget is the size to which a retention rule limits its images (policy.Retention.Bytes).
//   - A release is a tag or image whose role is not label.Auxiliary, so it is not a build cache.
//   - The cursor is the collector's record of its progress.
//
// Package db defines links, condemned records, and purges. Package images defines attached tags,
// and package running defines environments.
package gc
