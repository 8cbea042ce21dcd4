package main

import (
	"encoding/json"
	"net/http"
)

// runningHost is the name under which the reports know the registry.
const runningHost = "registry.example.com"

// reportRunning stores an environment with a departed image, and one whose list has shrunk too
// much to be accepted without a confirmation.
func (w *writer) reportRunning() {
	old := w.image("library/running", "old", "ran before")
	current := w.image("library/running", "current", "runs now")
	const name = runningHost + "/library/running"
	w.report("production", name+":old", name+":current", name+"@"+current.Digest)
	w.report("production", name+":current", name+"@"+current.Digest)
	w.report("staging", name+":old", name+"@"+old.Digest, name+":current")
	w.report("staging", name+":current")
}

func (w *writer) report(environment string, images ...string) {
	body, err := json.Marshal(map[string]any{"environment": environment, "hosts": []string{runningHost}, "images": images})
	check(err)
	w.must(http.StatusOK, http.MethodPost, "/ui/running/report", "application/json", body)
}

// recordRunning records the environments, without the field that depends on the date.
func (w *writer) recordRunning() {
	body, _ := w.must(http.StatusOK, http.MethodGet, "/ui/running", "", nil)
	var list struct{ Environments []map[string]any }
	check(json.Unmarshal(body, &list))
	for _, environment := range list.Environments {
		delete(environment, "stale")
		delete(environment, "departed")
	}
	environments, err := json.Marshal(list.Environments)
	check(err)
	w.found.BackedUpPages = append(w.found.BackedUpPages, Page{"/ui/running", map[string]json.RawMessage{"environments": environments}})
}
