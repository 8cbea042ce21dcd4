package export

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// Problem describes a repository, tag, or manifest that could not be exported, and the reason.
type Problem = images.Problem

// ExportCounts counts the contents of an export.
type ExportCounts = statefile.Counts

// maxListed is the maximum length of ExportReport.Problems. Further problems are only counted.
const maxListed = 10_000

// ExportReport says what an export has written or, in a dry run, would write.
type ExportReport struct {
	DryRun   bool `json:"dry_run"`
	Complete bool `json:"complete"` // false if the export failed or was interrupted, and is unusable
	// Moment is the point in time that the export represents.
	Moment time.Time `json:"moment"`
	// Outdated means that the export was read from a copy of the data that may have been out of
	// date, so it may lack changes from before Moment.
	Outdated bool `json:"outdated,omitempty"`
	// NewestTag is when the most recent of the exported tags was set.
	NewestTag time.Time `json:"newest_tag,omitzero"`
	Path      string    `json:"path,omitempty"` // location of the export
	ExportCounts
	// EvictedBlobs and EvictedBytes count the exported blobs that the registry stores only in its
	// S3 bucket. These blobs are also included in Blobs and Bytes.
	EvictedBlobs int   `json:"evicted_blobs,omitempty"`
	EvictedBytes int64 `json:"evicted_bytes,omitempty"`
	// Partial is the number of mirrored manifests with layers that were never pulled.
	Partial int      `json:"partial,omitempty"`
	Removed []string `json:"removed,omitempty"` // older dated exports that were removed because of ExportOptions.Keep
	// Kept lists the dated exports that are never removed, because their successor is from another
	// store and lacks most of their manifests.
	Kept []string `json:"kept,omitempty"`
	// Problems lists what is missing from the export, with the reasons.
	Problems []Problem `json:"problems"`
	// ProblemCount is the total number of problems. It exceeds the length of Problems if there are
	// too many to list.
	ProblemCount int `json:"problem_count"`
}

func (ex *Exporter) count(f func(*ExportCounts)) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	f(&ex.report.ExportCounts)
}

// addBlob counts a copied blob.
func (r *ExportReport) addBlob(b *images.Blob) {
	r.Blobs, r.Bytes = r.Blobs+1, r.Bytes+b.Size
	if b.Evicted() {
		r.EvictedBlobs, r.EvictedBytes = r.EvictedBlobs+1, r.EvictedBytes+b.Size
	}
}

func (ex *Exporter) countBlob(b *images.Blob) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.report.addBlob(b)
}

func (ex *Exporter) sawTag(set time.Time) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	if set.After(ex.report.NewestTag) {
		ex.report.NewestTag = set.UTC().Truncate(time.Millisecond)
	}
}

func (ex *Exporter) problem(p Problem) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.progress.Problems.Add(1)
	ex.report.ProblemCount++
	if len(ex.report.Problems) < maxListed {
		ex.report.Problems = append(ex.report.Problems, p)
	}
}
