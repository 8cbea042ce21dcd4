package main

import (
	"encoding/json"
	"log"
	"net/http"
)

// Cleanup describes a cleanup of untagged images that can be undone.
type Cleanup struct {
	Repository string `json:"repository"`
	ID         string `json:"cleanup"`
	// Deleted holds the responses for the images from before the cleanup.
	Deleted []Answer `json:"deleted"`
}

// cleanUp overwrites an image and an index, and deletes both with a cleanup.
func (w *writer) cleanUp() {
	const repository = "library/cleaned"
	kept := len(w.found.Answers)
	w.image(repository, "latest", "overwritten")
	child := w.image(repository, "", "in an overwritten index")
	child.Platform = &platform{"amd64", "linux"}
	w.manifest(repository, "latest", manifest{Version: 2, Type: typeIndex, Manifests: []descriptor{child}})
	deleted := w.takeAnswers(kept)
	w.image(repository, "latest", "current")

	body, _ := w.must(http.StatusOK, http.MethodPost, "/ui/untagged/delete", "application/json", []byte(`{"repository": "`+repository+`"}`))
	var result struct {
		Cleanup string
		Digests []string
	}
	check(json.Unmarshal(body, &result))
	if len(result.Digests) != 2 {
		log.Fatalf("the cleanup did not delete two images: %s", body)
	}
	w.found.Cleanup = &Cleanup{Repository: repository, ID: result.Cleanup, Deleted: deleted}
}
