package main

import (
	"os"
	"path/filepath"
)

// writePassword writes a store whose only logins are a password file, and its bucket. The first
// start has no bucket, so that it leaves the default marker of --remember in the directory "state".
func writePassword(program, dir string) Contents {
	check(os.Setenv("XDG_STATE_HOME", filepath.Join(dir, "state")))
	configure(dir, configFirst)
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/hello", "1.0", "hello")
	w.answer("/v2/library/hello/manifests/1.0", true)
	stop()
	w.found.Remembered = filepath.Join(dir, "data")

	bucket := startBucket()
	defer bucket.Close()
	bucket.clock.behind.Store(0)
	configure(dir, configFirst+bucket.connect(bucketConfig))
	stop = w.start(program, dir)
	w.found.Backup = &Backup{Earlier: syncBucket(program, dir).Snapshot}
	stop()
	bucket.save(dir)
	configure(dir, configFirst+bucketConfig)
	return w.found
}
