package main

import (
	"encoding/json"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const newestConfig = configFirst + `policy:
  retention:
    - {name: newest, repositories: [app], tags: ["*"], newest: 1}
`

// writeReturned writes a store in which a rule has deleted app:returned, and an import has brought
// it back. The tag keeps the rank of its push, but its periods count from the import.
func writeReturned(program, dir string) Contents {
	configure(dir, newestConfig)
	w := new(writer)
	stop := w.start(program, dir)
	const layer = "deleted by a rule, and imported"
	w.image("app", "returned", layer)
	output(program, dir, "export", "--config", "registry.yml", "exported")
	w.image("app", "newer", "pushed before the import")
	out := string(output(program, dir, "garbage-collect", "--config", "registry.yml"))
	if !strings.Contains(out, "deleted app:returned") {
		log.Fatalf("the rule did not delete the tag: %s", out)
	}

	time.Sleep(5 * time.Second) // separates the import from the pushes
	w.found.Return = &Period{From: time.Now().UTC()}
	output(program, dir, "import", "--config", "registry.yml", "exported")
	w.found.Return.Until = time.Now().UTC()
	check(os.RemoveAll(filepath.Join(dir, "exported")))

	w.answer("/v2/app/tags/list", true)
	w.answer("/v2/app/manifests/returned", true)
	w.answer("/v2/app/blobs/"+digestOf([]byte(layer)), false)
	w.found.Histories = map[string]json.RawMessage{
		"app:returned": output(program, dir, "history", "--json", "--config", "registry.yml", "app:returned"),
	}
	stop()
	configure(dir, configFirst)
	return w.found
}
