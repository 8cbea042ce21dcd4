package main

import (
	"context"
	"os"
	"runtime/debug"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// adaptCollector keeps adjusting the settings of Go's garbage collector, GOGC and the memory limit,
// to the size of the in-memory search index, until ctx ends. The program's defaults (garbagePercent
// and memoryLimit) suit a small heap. With a large index, garbagePercent would let garbage grow to
// three times the size of the index. An index larger than memoryLimit would also make the garbage
// collector run continuously.
func adaptCollector(ctx context.Context, indexBytes func() int64) {
	for applied := int64(0); sleep.For(ctx, time.Second) == nil; {
		// Round the size down to whole MiB, so that small changes do not adjust the settings.
		if index := indexBytes() &^ (1<<20 - 1); index != applied {
			limit, percent := collectorSettings(index)
			limitMemory(limit)
			setGarbagePercent(percent)
			applied = index
		}
	}
}

// collectorSettings returns the values of GOMEMLIMIT and GOGC for a search index of a given size.
func collectorSettings(indexBytes int64) (limit int64, percent int) {
	const (
		otherBytes   = 16 << 20 // the typical live heap without the search index
		indexPercent = 25       // the heap garbage allowed on top of the search index, in percent of the index's size
	)
	limit = memoryLimit + indexBytes*(100+indexPercent)/100
	return limit, int((otherBytes*garbagePercent + indexBytes*indexPercent) / (otherBytes + indexBytes))
}

// setGarbagePercent sets GOGC, unless the environment has already set it.
func setGarbagePercent(percent int) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(percent)
	}
}
