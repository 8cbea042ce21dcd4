package main

import (
	"os"
	"time"
)

// writeResumed writes a store whose registry has just resumed after three days of downtime. The
// program must obey CLOCK_OFFSET; see tools/clock.
func writeResumed(program, dir string) Contents {
	const downtime = 72 * time.Hour
	configure(dir, configFirst)
	w := new(writer)
	run := func(ago time.Duration, work func()) {
		check(os.Setenv("CLOCK_OFFSET", (-ago).String()))
		defer w.start(program, dir)()
		work()
	}
	awaitPause := func() { problemID(program, dir, "clock-cleanup-paused") }

	run(downtime+2*time.Hour, func() { w.image("library/hello", "1.0", "hello") })
	run(downtime, awaitPause) // A gap makes the registry record its last use at once.
	w.found.DownSince = time.Now().Add(-downtime).UTC()
	run(0, awaitPause)
	return w.found
}
