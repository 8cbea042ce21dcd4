package gc

import (
	"sync"
	"time"
)

// Stats describes the garbage collection of this process.
type Stats struct {
	Runs, Failures uint64
	Last           time.Time     // end of the last run; zero if there was none
	Took           time.Duration // duration of the last run
	LastFailed     bool
	// Completed is when any registry last completed a run, as far as this process knows; zero if
	// unknown.
	Completed time.Time
	Total     Result
	// Waiting is the number of objects that the last run kept for a later check, or marked for
	// deletion.
	Waiting int
	Chunks  uint64 // the number of chunks removed from the trash
	InTrash int    // discarded objects that the last run left in the trash
	// Garbage is the result of the last measurement of unreferenced data, and Measured is the time
	// of that measurement. Both are zero before the first measurement.
	Garbage  Garbage
	Measured time.Time
}

// statsKeeper holds the Stats and the mutex that guards them.
type statsKeeper struct {
	mu    sync.Mutex
	stats Stats
}

func (k *statsKeeper) setLastRun(when time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if when.After(k.stats.Completed) {
		k.stats.Completed = when
	}
}

func (k *statsKeeper) setGarbage(g Garbage, when time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stats.Garbage, k.stats.Measured = g, when
}

func (k *statsKeeper) addRun(r Result, chunks, inTrash int, ended time.Time, took time.Duration, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := &k.stats
	s.Runs++
	s.Last = ended
	s.Took = took
	s.LastFailed = err != nil
	if s.LastFailed {
		s.Failures++
	} else {
		s.Waiting, s.InTrash = r.Postponed+r.Condemned, inTrash
	}
	s.Total.Reviews += r.Reviews
	s.Total.Condemned += r.Condemned
	s.Total.Links += r.Links
	s.Total.Blobs += r.Blobs
	s.Total.Bytes += r.Bytes
	s.Total.Manifests += r.Manifests
	s.Total.Erased += r.Erased
	s.Total.Uploads += r.Uploads
	s.Chunks += uint64(chunks)
}

// Stats returns the present statistics.
func (c *Collector) Stats() Stats {
	c.stats.mu.Lock()
	defer c.stats.mu.Unlock()
	return c.stats.stats
}
