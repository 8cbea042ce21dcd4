package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"time"
)

// Search is a search of the audit trail, with the records that it finds.
type Search struct {
	Path    string            `json:"path"`
	Records []json.RawMessage `json:"records"`
}

const (
	auditedRepository = "library/audited"
	// The trail has a push to oldRepository that is oldRecordDays old.
	oldRepository = "library/forgotten"
	oldRecordDays = 300
)

// pushAndPull leaves a change and a pull in the trail.
func (w *writer) pushAndPull() { w.image(auditedRepository, "1.0", "audited") }

// addOldTrail gives the stopped registry in dir a file of an earlier day, which its next start
// compresses. The program writes the file in another directory, and only its dates are changed.
func addOldTrail(program, dir string) {
	other, err := os.MkdirTemp("", "trail-")
	check(err)
	defer os.RemoveAll(other)
	configure(other, configFirst)
	w := new(writer)
	stop := w.start(program, other)
	w.image(oldRepository, "1.0", "forgotten")
	stop()

	files, err := filepath.Glob(filepath.Join(other, "data/audit", daysAgo(0), "changes-*"))
	check(err)
	if len(files) != 1 {
		log.Fatalf("expected one file of changes, found %q", files)
	}
	content, err := os.ReadFile(files[0])
	check(err)
	day := daysAgo(oldRecordDays)
	write := func(parent string, content []byte) {
		parent = filepath.Join(dir, "data/audit", parent)
		check(os.MkdirAll(parent, 0o700))
		check(os.WriteFile(filepath.Join(parent, filepath.Base(files[0])), content, 0o600))
	}
	write(day, bytes.ReplaceAll(content, []byte(daysAgo(0)), []byte(day)))
	write(".names-"+day, nil)
}

func daysAgo(n int) string { return time.Now().UTC().AddDate(0, 0, -n).Format(time.DateOnly) }

// recordTrail waits until the old file is compressed. It then records the old push, and the given
// number of records about auditedRepository.
func (w *writer) recordTrail(dir string, records int) {
	await(func() error {
		files, err := filepath.Glob(filepath.Join(dir, "data/audit", daysAgo(oldRecordDays), "*"))
		check(err)
		if len(files) != 1 || filepath.Ext(files[0]) != ".zst" {
			return fmt.Errorf("the old file is not compressed: %q", files)
		}
		return nil
	})
	w.recordSearch(oldRepository, daysAgo(oldRecordDays), 1)
	w.recordSearch(auditedRepository, daysAgo(0), records)
}

func (w *writer) recordSearch(repository, day string, records int) {
	admin := &writer{base: w.base, name: administrator}
	search := Search{Path: fmt.Sprintf("/ui/audit/download?q=%s&since=%s&until=%[2]s", repository, day)}
	body, _ := admin.must(http.StatusOK, http.MethodGet, search.Path, "", nil)
	for line := range bytes.Lines(body) {
		var record struct{ Repository string }
		check(json.Unmarshal(line, &record))
		if record.Repository == repository {
			search.Records = append(search.Records, line)
		}
	}
	if len(search.Records) != records {
		log.Fatalf("%s did not find %d records: %s", search.Path, records, body)
	}
	w.found.Trail = append(w.found.Trail, search)
}

// recordField waits until a search of today's trail finds records with a field, and records them.
func (w *writer) recordField(query, field string) {
	admin := &writer{base: w.base, name: administrator}
	search := Search{Path: fmt.Sprintf("/ui/audit/download?q=%s&since=%s&until=%[2]s", query, daysAgo(0))}
	await(func() error {
		body, _ := admin.must(http.StatusOK, http.MethodGet, search.Path, "", nil)
		for line := range bytes.Lines(body) {
			if bytes.Contains(line, []byte(`"`+field+`":`)) {
				search.Records = append(search.Records, line)
			}
		}
		if len(search.Records) == 0 {
			return fmt.Errorf("%s found no record with %s: %s", search.Path, field, body)
		}
		return nil
	})
	w.found.Trail = append(w.found.Trail, search)
}
