// Package gc removes unreferenced data while clients push and pull: layers
// that no manifest refers to, deleted images that can no longer be restored,
// abandoned uploads, and images that retention rules expire.
//
// There is no mark and sweep. Whatever may leave garbage schedules a review
// (db.ScheduleReviews), and each run executes the reviews that are due.
package gc
