package backup

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ImportReport says what an import has done or, in a dry run, would do.
type ImportReport struct {
	DryRun       bool                 `json:"dry_run"`
	Complete     bool                 `json:"complete"` // false: it was interrupted, and the next run goes on
	Repositories []ImportedRepository `json:"repositories"`
	Total        ImportedRepository   `json:"total"`
	Tokens       int                  `json:"tokens,omitempty"` // that were restored
	// Kept are tags that were not set, since they were pushed to the target.
	Kept []Problem `json:"kept,omitempty"`
	// Problems is what could not be imported, with the reason.
	Problems []Problem `json:"problems"`
	// ProblemCount is larger than the number of Problems if there are too many to list.
	ProblemCount int `json:"problem_count"`
}

// ImportedRepository counts what was new in a repository.
type ImportedRepository struct {
	Repository string `json:"repository,omitempty"`
	Manifests  int    `json:"manifests"`
	Tags       int    `json:"tags"`      // that were set
	Unchanged  int    `json:"unchanged"` // tags that were right already
	Blobs      int    `json:"blobs"`     // that were transferred
	Bytes      int64  `json:"bytes"`     // of those
	// Sparse counts manifests that an index names and that the source does not have.
	Sparse int `json:"sparse,omitempty"`
}

// Problem is something that was left out, and why.
type Problem = images.Problem

// maxListed bounds the lists of a report.
const maxListed = 10_000

func (r *ImportReport) add(done ImportedRepository) {
	t := &r.Total
	t.Manifests += done.Manifests
	t.Tags += done.Tags
	t.Unchanged += done.Unchanged
	t.Blobs += done.Blobs
	t.Bytes += done.Bytes
	t.Sparse += done.Sparse
	if len(r.Repositories) < maxListed {
		r.Repositories = append(r.Repositories, done)
	}
}

func (r *ImportReport) sort() {
	slices.SortFunc(r.Repositories, func(a, b ImportedRepository) int { return cmp.Compare(a.Repository, b.Repository) })
	slices.SortFunc(r.Problems, Problem.Compare)
	slices.SortFunc(r.Kept, Problem.Compare)
}

func (im *Importer) problem(p Problem) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.progress.problems.Add(1)
	im.report.ProblemCount++
	if len(im.report.Problems) < maxListed {
		im.report.Problems = append(im.report.Problems, p)
	}
}

func (im *Importer) keep(p Problem) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if len(im.report.Kept) < maxListed {
		im.report.Kept = append(im.report.Kept, p)
	}
}

// Progress is how far an import or an export is.
type Progress struct {
	Repositories, RepositoriesDone int64
	Manifests                      int64 // so far
	Bytes                          int64 // that were copied so far
	Verified                       int64 // bytes that were read back
	Problems                       int64
}

type progress struct {
	repositories, repositoriesDone, manifests, bytes, verified, problems atomic.Int64
}

func (p *progress) now() Progress {
	return Progress{
		Repositories: p.repositories.Load(), RepositoriesDone: p.repositoriesDone.Load(), Manifests: p.manifests.Load(),
		Bytes: p.bytes.Load(), Verified: p.verified.Load(), Problems: p.problems.Load(),
	}
}

// ExportReport says what an export has written or, in a dry run, would write.
type ExportReport struct {
	DryRun   bool `json:"dry_run"`
	Complete bool `json:"complete"` // false: it was interrupted, and nothing can be used
	// Moment is when the registry was as it was written.
	Moment time.Time `json:"moment"`
	Path   string    `json:"path,omitempty"` // of the export
	ExportCounts
	// Partial is the number of mirrored manifests with layers that were never pulled.
	Partial int      `json:"partial,omitempty"`
	Removed []string `json:"removed,omitempty"` // snapshots that went, see --keep
	// Problems is what is missing in the export, with the reason.
	Problems []Problem `json:"problems"`
	// ProblemCount is larger than the number of Problems if there are too many to list.
	ProblemCount int `json:"problem_count"`
}

// ExportCounts counts what an export has.
type ExportCounts struct {
	Repositories int   `json:"repositories"`
	Manifests    int   `json:"manifests"`
	Tags         int   `json:"tags"`
	Blobs        int   `json:"blobs"` // that were copied, and not linked
	Bytes        int64 `json:"bytes"` // of those
}

func (ex *Exporter) count(f func(*ExportCounts)) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	f(&ex.report.ExportCounts)
}

func (ex *Exporter) problem(p Problem) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.progress.problems.Add(1)
	ex.report.ProblemCount++
	if len(ex.report.Problems) < maxListed {
		ex.report.Problems = append(ex.report.Problems, p)
	}
}
