package main

import "strings"

// writeKilled writes a store with three groups whose registry was killed. Unlike a clean stop, that
// leaves the claim of the data directory, and an entry in the list of writers.
func writeKilled(program, dir string) Contents {
	configure(dir, threeGroups(configFirst))
	w := new(writer)
	server := w.launch(program, dir)
	w.image("library/hello", "1.0", "pushed before the kill")
	w.answer("/v2/library/hello/manifests/1.0", true)
	check(server.Process.Kill())
	_ = server.Wait() // It reports the signal.
	return w.found
}

func threeGroups(config string) string {
	return strings.Replace(config, "embedded: data", "embedded: data, groups: [1, 2, 3]", 1)
}
