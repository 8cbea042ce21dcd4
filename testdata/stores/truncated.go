package main

import (
	"bytes"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// Truncation describes a tag whose last move was in the lost part of a data file.
type Truncation struct {
	Path    string `json:"path"`    // of the tag's manifest
	Earlier string `json:"earlier"` // the digest that the tag had before
}

// writeTruncated writes a store that has started once after the truncation of a data file. Its
// index knows the lost records, and the file "segments" has the earlier length.
func writeTruncated(program, dir string) Contents {
	configure(dir, configFirst)
	const firstLost = "the first lost layer"
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/hello", "1.0", "hello")
	w.answer("/v2/library/hello/manifests/1.0", true)
	kept := len(w.found.Answers)
	earlier := w.image("library/moved", "latest", "before the move")
	w.image("library/moved", "latest", firstLost)
	first := w.fillDataFile(dir)
	w.takeAnswers(kept)
	w.image("library/later", "1.0", "in the next data file")
	stop()

	content, err := os.ReadFile(first)
	check(err)
	check(os.Truncate(first, int64(bytes.Index(content, []byte(firstLost)))))
	w.found.Truncation = &Truncation{Path: "/v2/library/moved/manifests/latest", Earlier: earlier.Digest}
	defer w.start(program, dir)()
	problemID(program, dir, "storage-records-lost")
	return w.found
}

// writeRebuilt continues the store of writeTruncated with an accepted rebuild of its index.
func writeRebuilt(program, dir string) Contents {
	w := &writer{found: writeTruncated(program, dir)}
	check(os.RemoveAll(filepath.Join(dir, "data/group-1/index")))
	defer w.start(program, dir, "--accept-loss")()
	problemID(program, dir, "storage-access-suspended")
	w.must(http.StatusOK, http.MethodGet, w.found.Truncation.Path, "", nil)
	return w.found
}

// fillDataFile uploads blobs until the engine begins its second data file, and returns the first.
func (w *writer) fillDataFile(dir string) string {
	padding := strings.Repeat("-", 1<<20)
	for range 300 {
		padding += "-"
		w.upload("library/moved", padding, digestOf([]byte(padding)))
		files, err := filepath.Glob(filepath.Join(dir, "data/group-1/*.seg"))
		check(err)
		if len(files) > 1 {
			return files[0]
		}
	}
	log.Fatal("the engine does not begin a second data file")
	return ""
}
