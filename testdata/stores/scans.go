package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

const (
	scanReport = `{"report": {"scanner": "fixture 1.0", "database": "2026-12-01T00:00:00Z",
  "packages": [{"name": "log4j-core", "version": "2.14.1", "type": "maven"}, {"name": "zlib", "version": "1.2.11", "type": "deb"}, {"name": "bash", "version": "5.2", "type": "deb"}],
  "findings": [
    {"id": "CVE-2021-44228", "aliases": ["GHSA-jfh8-c2jp-5v3q"], "severity": "critical", "package": "log4j-core", "version": "2.14.1", "fix": "2.15.0"},
    {"id": "CVE-2023-45853", "severity": "low", "package": "zlib", "version": "1.2.11"}]}}`

	typeSPDX = "application/spdx+json"
	sbom     = `{"spdxVersion": "SPDX-2.3", "SPDXID": "SPDXRef-DOCUMENT", "name": "listed",
  "packages": [{"SPDXID": "SPDXRef-1", "name": "lodash", "versionInfo": "4.17.4", "licenseConcluded": "MIT"}]}`
)

// Page holds the fields of a JSON page that do not depend on the date. Later versions may add
// fields to the objects in them.
type Page struct {
	Path   string                     `json:"path"`
	Fields map[string]json.RawMessage `json:"fields"`
}

// scanner returns a client of the same registry that may store scan results.
func (w *writer) scanner(program, dir string) *writer {
	token := output(program, dir, "token", "create", "--config", "registry.yml", "--for", "robot:scanner")
	return &writer{base: w.base, secret: strings.TrimSpace(string(token))}
}

// scan pushes an image with findings, an image whose scan has failed, and an image with an SBOM.
func (w *writer) scan(scanner *writer) {
	scanned := w.image("library/scanned", "vulnerable", "vulnerable")
	scanner.must(http.StatusOK, http.MethodPost, "/ui/scans/library/scanned@"+scanned.Digest, "application/json", []byte(scanReport))
	failed := w.image("library/scanned", "failed", "unreadable")
	scanner.must(http.StatusOK, http.MethodPost, "/ui/scans/library/scanned@"+failed.Digest, "application/json", []byte(`{"failure": "the scanner crashed"}`))
	listed := w.image("library/scanned", "listed", "listed")
	w.manifest("library/scanned", "", manifest{
		Version: 2, Type: typeImage, Artifact: typeSPDX, Subject: &listed,
		Config: w.config("library/scanned"), Layers: []descriptor{w.blob("library/scanned", sbom, typeSPDX)},
	})
}

// recordPages records the scan results, the package lists, the quota, and the times of pushes and
// pulls. The registry must have been restarted, because it stores the latest pulls when it stops.
func (w *writer) recordPages() {
	w.page("/ui/findings/library/scanned:vulnerable", "findings", "scan")
	w.page("/ui/findings/library/scanned:failed", "scan")
	w.page("/ui/packages/library/scanned:listed", "packages")
	for _, text := range []string{"GHSA-jfh8-c2jp-5v3q", "bash", "lodash"} {
		w.page("/ui/search?q="+text, "hits")
	}
	w.page("/ui/image/library/hello:1.0", "pushed", "by", "pulled")
	w.page("/ui/space", "quotas")
	w.recordPullCounts()
}

func (w *writer) recordPullCounts() {
	body, _ := w.must(http.StatusOK, http.MethodGet, "/ui/repository/library/hello", "", nil)
	var page struct {
		Pulls []struct {
			Date  string
			Pulls int
		}
	}
	check(json.Unmarshal(body, &page))
	w.found.Pulls = make(map[string]int)
	for _, day := range page.Pulls {
		if day.Pulls > 0 {
			w.found.Pulls[day.Date] = day.Pulls
		}
	}
}

// page waits until a page has the given fields, and records them.
func (w *writer) page(path string, fields ...string) {
	p := Page{Path: path, Fields: make(map[string]json.RawMessage)}
	await(func() error {
		body, _ := w.must(http.StatusOK, http.MethodGet, path, "", nil)
		var all map[string]json.RawMessage
		check(json.Unmarshal(body, &all))
		for _, name := range fields {
			if len(all[name]) <= len("[]") {
				return fmt.Errorf("%s lacks %s: %s", path, name, body)
			}
			p.Fields[name] = all[name]
		}
		return nil
	})
	w.found.Pages = append(w.found.Pages, p)
}
