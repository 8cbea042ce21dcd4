package web

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// maxSummarized limits how many running tags and digests of one repository a page assesses.
const maxSummarized = 50

// RunningSummary describes the worst of the running images of a repository.
type RunningSummary struct {
	// Scan combines the scans of the images like those of an index. It is nil if the registry has
	// never scanned any image.
	Scan      *inspect.ScanStatus  `json:"scan,omitempty"`
	Verdict   string               `json:"verdict,omitempty"` // set if an image violates a pull rule
	Violation *pullrules.Violation `json:"-"`
	// The number of tags and digests that are missing or unreadable, or come after the first 50.
	Unknown int `json:"unknown,omitempty"`
}

// summarizeRunning returns the summary of a repository's running images, or nil if it has none.
func (a *assessor) summarizeRunning(ctx context.Context, repository string, notices *display.Notices) *RunningSummary {
	all := a.running.In(repository)
	if len(all) == 0 {
		return nil
	}
	rows := make([]imageRef, min(len(all), maxSummarized))
	for i := range rows {
		tag, d := all[i].Split()
		rows[i] = imageRef{repository, tag, d}
	}
	s := &RunningSummary{Unknown: len(all) - len(rows)}
	for _, one := range a.assessAll(ctx, rows, notices) {
		if one == nil {
			s.Unknown++
			continue
		}
		s.Scan = s.Scan.Combine(one.Scan)
		if len(one.Violations) > 0 && (s.Violation == nil || one.IsRefused()) {
			s.Violation = &one.Violations[0]
			s.Verdict = one.Verdict
		}
	}
	if s.Unknown > 0 && s.Scan != nil {
		s.Scan = s.Scan.Combine(&inspect.ScanStatus{State: inspect.ScanMissing})
	}
	return s
}
