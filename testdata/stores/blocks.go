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
	// Later holds images that the store does not have, and that only fingerprints can match.
	Later []LaterPush `json:"later"`
	// Followed is the path of a manifest that the followed source has blocked.
	Followed string `json:"followed"`
}

// LaterPush is a push to library/later, with the status of its manifest.
type LaterPush struct {
	Blobs    []string `json:"blobs"`
	Manifest string   `json:"manifest"`
	Status   int      `json:"status"`
}

// manageBlocks blocks an image with its descendants. It blocks a second image too, and lifts that
// block after it has reached the bucket. A third image is blocked without its descendants.
func (w *writer) manageBlocks(program, dir string) {
	const reason = "a malicious build"
	kept := len(w.found.Answers)
	blocked := w.build("library/malicious", "", "malicious")
	w.build("library/recompressed", " in another compression", "malicious")
	w.build("library/descendant", "", "malicious", "built on it")
	trojan := w.build("library/trojan", "", "trojan")
	manifest, _ := w.must(http.StatusOK, http.MethodGet, "/v2/library/malicious/manifests/1.0", "", nil)
	w.takeAnswers(kept)
	lifted := w.build("library/lifted", "", "suspected")

	block := func(args ...string) {
		output(program, dir, append([]string{"block", "--config", "registry.yml"}, args...)...)
	}
	block("add", "library/malicious@"+blocked.Digest, "--built-on", "--reason", reason)
	block("add", "library/trojan@"+trojan.Digest, "--reason", reason)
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

	w.found.Blocks.Later = []LaterPush{
		laterPush(http.StatusForbidden, buildUser, "trojan"),
		laterPush(http.StatusCreated, "another user", "trojan"),
		laterPush(http.StatusForbidden, buildUser, "malicious", "built on it later"),
	}
}

// followBlocks lets the source block two followed images, and lift one of the blocks.
func (w *writer) followBlocks(program, dir string, s *source) {
	const paths = "/v2/hq/shop/blocked/manifests/"
	block := func(args ...string) {
		output(program, s.dir, append([]string{"block", "--config", "registry.yml"}, args...)...)
	}
	var image descriptor
	for _, tag := range []string{"standing", "lifted"} {
		image = s.image("shop/blocked", tag, "a block that is "+tag)
		w.awaitTag("hq/shop/blocked", tag, image.Digest)
		block("add", "shop/blocked@"+image.Digest, "--reason", "blocked at the source")
		w.awaitStatus(paths+tag, http.StatusForbidden)
	}
	syncBucket(program, dir)
	block("rm", image.Digest)
	w.awaitStatus(paths+"lifted", http.StatusOK)
	w.answer(paths+"lifted", true)
	w.found.Blocks.Followed = paths + "standing"
	w.found.Follow.Repositories++
	w.found.Follow.Tags += 2
	awaitCounts(program, dir, *w.found.Follow)
}

// buildUser is the user that the images of build run as.
const buildUser = "app"

// build pushes REPOSITORY:1.0 with one layer for each step. The suffix changes the layers' digests
// but not the configuration, as a recompression does.
func (w *writer) build(repository, suffix string, steps ...string) descriptor {
	var layers []descriptor
	for _, step := range steps {
		layers = append(layers, w.blob(repository, step+suffix, typeLayer))
	}
	config := w.blob(repository, buildConfig(buildUser, nil, steps), typeConfig)
	return w.manifest(repository, "1.0", manifest{Version: 2, Type: typeImage, Config: &config, Layers: layers})
}

// laterPush describes an image like those of build, but with other digests.
func laterPush(status int, runAs string, steps ...string) LaterPush {
	p := LaterPush{Status: status}
	add := func(content, mediaType string) descriptor {
		p.Blobs = append(p.Blobs, content)
		return descriptor{Type: mediaType, Digest: digestOf([]byte(content)), Size: len(content)}
	}
	m := manifest{Version: 2, Type: typeImage, Config: new(add(buildConfig(runAs, fields{"pushed": "later"}, steps), typeConfig))}
	for _, step := range steps {
		m.Layers = append(m.Layers, add(step+" in a later compression", typeLayer))
	}
	content, err := json.Marshal(m)
	check(err)
	p.Manifest = string(content)
	return p
}

// buildConfig returns a configuration with every setting that a fingerprint covers.
func buildConfig(runAs string, labels fields, steps []string) string {
	var diffIDs []string
	var history []fields
	for _, step := range steps {
		diffIDs = append(diffIDs, digestOf([]byte(step)))
		history = append(history, fields{"created_by": "RUN echo " + step})
	}
	text, err := json.Marshal(fields{
		"architecture": "amd64", "os": "linux", "history": history, "rootfs": fields{"type": "layers", "diff_ids": diffIDs},
		"config": fields{
			"Entrypoint": []string{"/app"}, "Cmd": []string{"serve"}, "Env": []string{"MODE=production"},
			"User": runAs, "WorkingDir": "/srv", "Labels": labels,
		},
	})
	check(err)
	return string(text)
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
