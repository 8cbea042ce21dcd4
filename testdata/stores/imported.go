package main

import (
	"os"
	"time"
)

// importTag imports library/imported:1.0 from an export of another registry. The tag keeps the rank
// of its original push.
func (w *writer) importTag(program, dir string) {
	const repository, layer = "library/imported", "pushed elsewhere"
	other, err := os.MkdirTemp("", "export-")
	check(err)
	defer os.RemoveAll(other)
	configure(other, configFirst)
	source := new(writer)
	stop := source.start(program, other)
	w.found.OriginalPush = &Period{From: time.Now().UTC()}
	source.image(repository, "1.0", layer)
	w.found.OriginalPush.Until = time.Now().UTC()
	stop()
	output(program, other, "export", "--config", "registry.yml", "exported")

	time.Sleep(3 * time.Second) // separates the import from the push
	output(program, dir, "import", "--config", "registry.yml", other+"/exported")
	w.answer("/v2/"+repository+"/manifests/1.0", true)
	w.answer("/v2/"+repository+"/blobs/"+digestOf([]byte(layer)), false)
}
