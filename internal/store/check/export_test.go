package check

// StartBackfillEvery is like StartBackfill, but checks the sync states at the given interval.
var StartBackfillEvery = startBackfill
