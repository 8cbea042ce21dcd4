package main

import (
	"bytes"
	"crypto/sha512"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// Damage describes what the earlier version has found damaged in a store.
type Damage struct {
	Record string `json:"record"`
	List   string `json:"list"`
}

// writeDamaged writes a store that has lost an unknown record, and in which requests have found a
// damaged layer and a damaged list.
func writeDamaged(program, dir string) Contents {
	w := loseRecord(program, dir)
	kept := len(w.found.Answers)
	layer := strings.Repeat("a damaged layer\n", 10_000)
	const tag = "in-a-damaged-list"
	stop := w.start(program, dir)
	w.image("library/layer", "1.0", layer)
	w.image("library/list", tag, "intact")
	w.image("library/hello", "later", "pushed after the damaged images")
	w.takeAnswers(kept)
	stop()

	w.found.Damage = &Damage{Record: "blob:" + digestOf([]byte(layer)), List: "tags:library/list"}
	damage(dir, layer[:1000])
	editLastFrame(dir, w.found.Damage.List, func(frame []byte) { frame[bytes.Index(frame, []byte(tag))]++ })
	defer w.start(program, dir)()
	w.send(http.MethodHead, "/v2/library/layer/blobs/"+digestOf([]byte(layer)), "", nil)
	w.send(http.MethodGet, "/v2/library/layer/blobs/"+digestOf([]byte(layer)), "", nil)
	w.must(http.StatusServiceUnavailable, http.MethodGet, "/v2/library/list/tags/list", "", nil)
	for _, code := range []string{"storage-content-lost", "storage-damaged", "storage-records-lost", "storage-access-suspended"} {
		problemID(program, dir, code)
	}
	return w.found
}

// writeRepaired writes a store whose loss of an unknown record has been repaired and accepted.
func writeRepaired(program, dir string) Contents {
	w := loseRecord(program, dir)
	defer w.start(program, dir)()
	problemID(program, dir, "storage-access-suspended")
	output(program, dir, "repair", "--accept-loss", "--config", "registry.yml")
	return w.found
}

// writeReplicas writes a store with three groups, in which a request has found that group 1 has a
// damaged replica of a list.
func writeReplicas(program, dir string) Contents {
	configure(dir, threeGroups(configFirst))
	const tag = "in-a-damaged-replica"
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/list", tag, "intact")
	w.image("library/hello", "later", "pushed after the damaged replica")
	stop()

	editLastFrame(dir, "tags:library/list", func(frame []byte) { frame[bytes.Index(frame, []byte(tag))]++ })
	defer w.start(program, dir)()
	w.answer("/v2/library/list/tags/list", true)
	problemID(program, dir, "storage-replicas-damaged")
	return w.found
}

// loseRecord pushes two images, and destroys a frame of an index list together with the engine's
// index.
func loseRecord(program, dir string) *writer {
	configure(dir, configFirst)
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/hello", "1.0", "hello")
	w.image("library/hello", "2.0", "hello again")
	w.answer("/v2/library/hello/manifests/1.0", true)
	stop()
	editLastFrame(dir, "users:library/hello@"+digestOf([]byte("hello")), func(frame []byte) { clear(frame[:keyOffset]) })
	check(os.RemoveAll(filepath.Join(dir, "data/group-1/index")))
	return w
}

// keyOffset is the position of the key in a frame of the engine's log.
const keyOffset = 16

// editLastFrame lets edit change the log, from the newest frame of a record to the end of the file.
func editLastFrame(dir, record string, edit func(frame []byte)) {
	segments, err := filepath.Glob(filepath.Join(dir, "data/group-1/*.seg"))
	check(err)
	newest := segments[len(segments)-1]
	content, err := os.ReadFile(newest)
	check(err)
	key := sha512.Sum512([]byte("FIXTURE\x00" + record))
	at := bytes.LastIndex(content, key[:])
	if at < 0 {
		log.Fatalf("%s has no frame of %s", newest, record)
	}
	edit(content[at-keyOffset:])
	check(os.WriteFile(newest, content, 0o600))
}
