package main

import (
	"encoding/json"
	"fmt"
	"net/http"
)

// delayTag lets the mirror serve a tag, and then moves the tag upstream, so that its new image
// waits.
func (w *writer) delayTag(upstream *writer) {
	const name = "/v2/upstream.example.com/library/delayed/"
	upstream.image("library/delayed", "stable", "served")
	w.answer(name+"manifests/stable", true)
	w.answer(name+"blobs/"+digestOf([]byte("served")), false)
	w.answer(name+"blobs/"+digestOf([]byte(imageConfig)), false)

	upstream.image("library/delayed", "stable", "waiting")
	await(func() error {
		w.must(http.StatusOK, http.MethodGet, name+"manifests/stable", "", nil)
		body, _ := w.must(http.StatusOK, http.MethodGet, "/ui/waiting", "", nil)
		var waiting struct{ Images json.RawMessage }
		check(json.Unmarshal(body, &waiting))
		if len(waiting.Images) <= len("[]") {
			return fmt.Errorf("no image waits: %s", body)
		}
		w.found.BackedUpPages = append(w.found.BackedUpPages, Page{"/ui/waiting", map[string]json.RawMessage{"images": waiting.Images}})
		return nil
	})
}
