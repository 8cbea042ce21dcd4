package main

import (
	"net/http"
	"os"
)

// writeOutdated writes an outdated copy of a store. It has found a block in the bucket that only
// the newer copy has, and withholds that image. The bucket is not archived.
func writeOutdated(program, dir string) Contents {
	bucket := startBucket()
	defer bucket.Close()
	bucket.clock.behind.Store(0)
	configure(dir, configFirst+bucket.connect(bucketConfig))
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/hello", "1.0", "hello")
	kept := len(w.found.Answers)
	blocked := w.image("library/malicious", "1.0", "malicious")
	w.takeAnswers(kept)
	syncBucket(program, dir)
	stop()

	newer, err := os.MkdirTemp("", "newer-")
	check(err)
	defer os.RemoveAll(newer)
	output("cp", ".", "-a", dir+"/.", newer)
	stop = new(writer).start(program, newer)
	output(program, newer, "block", "add", "--config", "registry.yml", "library/malicious@"+blocked.Digest, "--reason", "a malicious build")
	syncBucket(program, newer)
	stop()

	const path = "/v2/library/malicious/manifests/1.0"
	stop = w.start(program, dir)
	w.awaitStatus(path, http.StatusForbidden)
	stop()
	w.found.Blocks = &Blocks{Refused: []string{path}}
	configure(dir, configFirst+bucketConfig)
	return w.found
}
