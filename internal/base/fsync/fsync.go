// Package fsync flushes files to stable storage, unless a test binary has turned that off.
//
// Tests skip syncs to save time: a new Elliptics node needs about fifty of them. Skipping is safe
// because a sync matters only after a power failure, which a test cannot cause. Durability tests
// simulate power failures on their own file systems, which this package does not affect.
package fsync

import (
	"os"
	"slices"
	"strings"
	"sync/atomic"
)

var skipped atomic.Bool

// SkipInTests turns syncs off for the whole process. It has no effect if the process runs
// benchmarks, because they must include the cost of syncs. Only TestMain may call it.
func SkipInTests() {
	skipped.Store(!slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.bench") }))
}

// Skipped reports whether SkipInTests has turned syncs off.
func Skipped() bool { return skipped.Load() }

// File flushes a file or a directory to stable storage.
func File(f *os.File) error {
	if Skipped() {
		return nil
	}
	return f.Sync()
}
