package transfer

import "sync/atomic"

// Progress is the progress of an import or an export.
type Progress struct {
	Repositories, RepositoriesDone int64
	Manifests                      int64 // manifests processed so far
	Bytes                          int64 // bytes copied so far
	Verified                       int64 // bytes that were read back for verification
	Problems                       int64
}

// Counters accumulate a Progress. They are safe for concurrent use.
type Counters struct {
	Repositories, RepositoriesDone, Manifests, Bytes, Verified, Problems atomic.Int64
}

// Now returns the current values.
func (c *Counters) Now() Progress {
	return Progress{
		Repositories: c.Repositories.Load(), RepositoriesDone: c.RepositoriesDone.Load(), Manifests: c.Manifests.Load(),
		Bytes: c.Bytes.Load(), Verified: c.Verified.Load(), Problems: c.Problems.Load(),
	}
}
