package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"time"
)

// pullConfig is part of the section "policy". The second rule is a mistake that "status" reports,
// because its pattern begins with the registry's host name.
const pullConfig = `  pull:
    - {name: guarded, repositories: [guarded/app], severity: critical, grace: 0s, mode: enforce, approvers: [` + user + `]}
    - {name: mistake, repositories: ["` + runningHost + `/**"], severity: critical, grace: 0s, mode: report}
`

// guardedReport shares nothing with scanReport, so that no recorded search depends on an exception.
const guardedReport = `{"report": {"scanner": "fixture 1.0", "database": "2026-12-01T00:00:00Z",
  "packages": [{"name": "libexpat1", "version": "2.4.1", "type": "deb"}],
  "findings": [{"id": "CVE-2022-25235", "severity": "critical", "package": "libexpat1", "version": "2.4.1", "fix": "2.4.5"}]}}`

// Decisions describes the exceptions and the dismissal in a store.
type Decisions struct {
	// Time is a moment at which neither exception had expired.
	Time      time.Time       `json:"time"`
	Approved  json.RawMessage `json:"approved"`
	Withdrawn json.RawMessage `json:"withdrawn"`
	// Dismissed is the ID of a problem that the configuration causes.
	Dismissed string `json:"dismissed"`
}

// decide approves two exceptions, withdraws one after it has reached the bucket, and dismisses a
// problem.
func (w *writer) decide(program, dir string, scanner *writer) {
	d := &Decisions{Approved: w.approve(scanner, "approved"), Withdrawn: w.approve(scanner, "withdrawn")}
	syncBucket(program, dir)
	var withdrawn struct{ ID string }
	check(json.Unmarshal(d.Withdrawn, &withdrawn))
	w.must(http.StatusOK, http.MethodPost, "/ui/exceptions/withdraw", "application/json", fmt.Appendf(nil, `{"id": %q}`, withdrawn.ID))
	w.must(http.StatusForbidden, http.MethodGet, "/v2/guarded/app/manifests/withdrawn", "", nil)

	d.Dismissed = problemID(program, dir, "config-rule-unused")
	output(program, dir, "dismiss", "--config", "registry.yml", d.Dismissed)
	d.Time = time.Now().UTC()
	w.found.Decisions = d
}

// approve pushes an image that the pull rule refuses, and returns an exception for it.
func (w *writer) approve(scanner *writer, tag string) json.RawMessage {
	// The scanner is exempt from the rule. Its responses are not recorded, because those for other
	// clients change when the exception expires.
	image := scanner.image("guarded/app", tag, tag)
	scanner.must(http.StatusOK, http.MethodPost, "/ui/scans/guarded/app@"+image.Digest, "application/json", []byte(guardedReport))
	w.must(http.StatusForbidden, http.MethodGet, "/v2/guarded/app/manifests/"+tag, "", nil)
	request := fmt.Appendf(nil, `{"rule": "guarded", "repository": "guarded/app", "target": %q,
		"reason": "the parser is not reachable", "expires": "90d"}`, image.Digest)
	exception, _ := w.must(http.StatusOK, http.MethodPost, "/ui/exceptions/add", "application/json", request)
	w.must(http.StatusOK, http.MethodGet, "/v2/guarded/app/manifests/"+tag, "", nil)
	return exception
}

// problemID waits until "status" reports a problem or notice with the code, and returns its ID.
func problemID(program, dir, code string) (id string) {
	await(func() error {
		cmd := exec.Command(program, "status", "--json", "--config", "registry.yml")
		cmd.Dir = dir
		out, _ := cmd.Output() // The exit status is 1 if there is a problem.
		var status struct{ Problems, Notices []struct{ Code, ID string } }
		check(json.Unmarshal(out, &status))
		for _, p := range append(status.Problems, status.Notices...) {
			if p.Code == code {
				id = p.ID
				return nil
			}
		}
		return fmt.Errorf("the status lacks %s: %s", code, out)
	})
	return id
}
