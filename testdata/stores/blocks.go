package main

import (
	"encoding/json"
	"fmt"
	"net/http"
)

// Blocks describes the blocks of "block add" in a store.
type Blocks struct {
	Reason string `json:"reason"`
	// Refused holds the paths of a blocked image, its recompressed copy, and its descendant.
	Refused []string `json:"refused"`
	// Manifest is the blocked image, which can no longer be pushed to library/malicious.
	Manifest string `json:"manifest"`
}

// manageBlocks blocks an image with its descendants. It blocks a second image too, and lifts that
// block after it has reached the bucket.
func (w *writer) manageBlocks(program, dir string) {
	const reason = "a malicious build"
	kept := len(w.found.Answers)
	blocked := w.build("library/malicious", "", "malicious")
	w.build("library/recompressed", " in another compression", "malicious")
	w.build("library/descendant", "", "malicious", "built on it")
	manifest, _ := w.must(http.StatusOK, http.MethodGet, "/v2/library/malicious/manifests/1.0", "", nil)
	w.takeAnswers(kept)
	lifted := w.build("library/lifted", "", "suspected")

	block := func(args ...string) {
		output(program, dir, append([]string{"block", "--config", "registry.yml"}, args...)...)
	}
	block("add", "library/malicious@"+blocked.Digest, "--built-on", "--reason", reason)
	block("add", "library/lifted@"+lifted.Digest, "--reason", "a false alarm")
	syncBucket(program, dir)
	block("rm", lifted.Digest)

	w.found.Blocks = &Blocks{Reason: reason, Manifest: string(manifest)}
	for _, repository := range []string{"library/malicious", "library/recompressed", "library/descendant"} {
		path := "/v2/" + repository + "/manifests/1.0"
		w.awaitStatus(path, http.StatusForbidden)
		w.found.Blocks.Refused = append(w.found.Blocks.Refused, path)
	}
	w.awaitStatus("/v2/library/lifted/manifests/1.0", http.StatusOK)
	w.answer("/v2/library/lifted/manifests/1.0", true)
}

// build pushes REPOSITORY:1.0 with one layer for each step. The suffix changes the layers' digests
// but not the configuration, as a recompression does.
func (w *writer) build(repository, suffix string, steps ...string) descriptor {
	var layers []descriptor
	var diffIDs []string
	var history []fields
	for _, step := range steps {
		layers = append(layers, w.blob(repository, step+suffix, typeLayer))
		diffIDs = append(diffIDs, digestOf([]byte(step)))
		history = append(history, fields{"created_by": "RUN echo " + step})
	}
	text, err := json.Marshal(fields{
		"architecture": "amd64", "os": "linux", "history": history, "rootfs": fields{"type": "layers", "diff_ids": diffIDs},
	})
	check(err)
	config := w.blob(repository, string(text), typeConfig)
	return w.manifest(repository, "1.0", manifest{Version: 2, Type: typeImage, Config: &config, Layers: layers})
}

func (w *writer) awaitStatus(path string, status int) {
	await(func() error {
		response, body := w.send(http.MethodGet, path, "", nil)
		if response.StatusCode != status {
			return fmt.Errorf("%s: %s, expected %d: %s", path, response.Status, status, body)
		}
		return nil
	})
}
