package backup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ImportReport says what an import has done or, in a dry run, would do.
type ImportReport struct {
	DryRun       bool                 `json:"dry_run"`
	Complete     bool                 `json:"complete"` // false if the import was interrupted; another run resumes it
	Repositories []ImportedRepository `json:"repositories"`
	Total        ImportedRepository   `json:"total"`
	Tokens       int                  `json:"tokens,omitempty"` // number of restored tokens
	// Notes describes limitations of the source that did not make the import fail.
	Notes []string `json:"notes,omitempty"`
	// Kept lists the tags that were left unchanged because a client had pushed them to the target.
	Kept []Problem `json:"kept,omitempty"`
	// Problems lists the items that could not be imported, with the reasons.
	Problems []Problem `json:"problems"`
	// ProblemCount is the total number of problems. It exceeds the length of Problems if there are
	// too many to list.
	ProblemCount int `json:"problem_count"`
}

// ImportedRepository counts what an import has added to a repository.
type ImportedRepository struct {
	Repository string `json:"repository,omitempty"`
	Manifests  int    `json:"manifests"`
	Tags       int    `json:"tags"`      // tags that were set
	Unchanged  int    `json:"unchanged"` // tags that already had the right digest
	Blobs      int    `json:"blobs"`     // blobs that were transferred
	Bytes      int64  `json:"bytes"`     // total size of the transferred blobs
	// Sparse counts the manifests that are referenced by an index but missing from the source.
	Sparse int `json:"sparse,omitempty"`
}

// Problem describes an item that was skipped, and the reason.
type Problem = images.Problem

// maxListed is the maximum number of entries in each list of a report.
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
	slices.Sort(r.Notes)
}

func (im *Importer) problem(p Problem) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.progress.problems.Add(1)
	im.report.ProblemCount++
	if p.Repository != "" {
		im.coverage.AddRepository(p.Repository) // The problem explains why nothing was imported.
	}
	if images.AttachedTo(p.Tag) != "" {
		im.failedAttachments[p.Repository+":"+p.Tag] = true
	}
	if len(im.report.Problems) < maxListed {
		p.Repository = shorten(p.Repository)
		p.Tag = shorten(p.Tag)
		p.Reason = shorten(p.Reason)
		im.report.Problems = append(im.report.Problems, p)
	}
}

// hasFailed reports whether an attached tag is among the problems.
func (im *Importer) hasFailed(repository, tag string) bool {
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.failedAttachments[repository+":"+tag]
}

// reportUnmatched adds a problem for each name or pattern that has selected nothing.
func (im *Importer) reportUnmatched() {
	repositories, tags := im.coverage.Unmatched()
	if im.report.ProblemCount > 0 {
		tags = nil // A repository that could not be listed may have such tags.
	}
	reason := "the source has no selected tags here, or does not show them to this login"
	if im.fromFiles {
		reason = "the source has no such repository"
	}
	for _, pattern := range slices.Clone(repositories) {
		if name, given := strings.CutSuffix(pattern, "/**"); given {
			im.problem(Problem{Repository: name, Reason: reason})
		} else if !im.fromFiles && len(tags) == 0 {
			im.problem(Problem{Reason: "the source has no selected tags, or does not show them to this login"})
		}
	}
	for _, pattern := range tags {
		im.problem(Problem{Reason: fmt.Sprintf("no tag in the selected repositories matches %q", pattern)})
	}
}

// shorten limits the length of a text that may come from the source.
func shorten(text string) string {
	const limit = 2000
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "..."
}

func (im *Importer) note(text string) {
	im.mu.Lock()
	defer im.mu.Unlock()
	text = shorten(text)
	if len(im.report.Notes) < maxListed && !slices.Contains(im.report.Notes, text) {
		im.report.Notes = append(im.report.Notes, text)
	}
}

func (im *Importer) keep(p Problem) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if len(im.report.Kept) < maxListed {
		im.report.Kept = append(im.report.Kept, p)
	}
}

// Progress is the progress of an import or an export.
type Progress struct {
	Repositories, RepositoriesDone int64
	Manifests                      int64 // manifests processed so far
	Bytes                          int64 // bytes copied so far
	Verified                       int64 // bytes that were read back for verification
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
	Complete bool `json:"complete"` // false if the export was interrupted and is unusable
	// Moment is the point in time that the export represents.
	Moment time.Time `json:"moment"`
	// Outdated means that the export may lack changes from before Moment; see
	// ExportOptions.Outdated.
	Outdated bool `json:"outdated,omitempty"`
	// NewestTag is when the most recent of the exported tags was set.
	NewestTag time.Time `json:"newest_tag,omitzero"`
	Path      string    `json:"path,omitempty"` // location of the export
	ExportCounts
	// EvictedBlobs and EvictedBytes are the part of Blobs and Bytes that is only in the bucket.
	EvictedBlobs int   `json:"evicted_blobs,omitempty"`
	EvictedBytes int64 `json:"evicted_bytes,omitempty"`
	// Partial is the number of mirrored manifests with layers that were never pulled.
	Partial int      `json:"partial,omitempty"`
	Removed []string `json:"removed,omitempty"` // old snapshots that were removed; see ExportOptions.Keep
	// Problems lists the items that are missing from the export, with the reasons.
	Problems []Problem `json:"problems"`
	// ProblemCount is the total number of problems. It exceeds the length of Problems if there are
	// too many to list.
	ProblemCount int `json:"problem_count"`
}

// ExportCounts counts the contents of an export.
type ExportCounts struct {
	Repositories int   `json:"repositories"`
	Manifests    int   `json:"manifests"`
	Tags         int   `json:"tags"`
	Blobs        int   `json:"blobs"` // blobs that were copied, rather than hard-linked
	Bytes        int64 `json:"bytes"` // total size of the copied blobs
	// Omitted counts the blobs that were left out because an earlier export has them.
	Omitted int `json:"omitted,omitempty"`
}

func (ex *Exporter) count(f func(*ExportCounts)) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	f(&ex.report.ExportCounts)
}

// addBlob counts a copied blob.
func (r *ExportReport) addBlob(b *images.Blob) {
	r.Blobs = r.Blobs + 1
	r.Bytes = r.Bytes + b.Size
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
	ex.progress.problems.Add(1)
	ex.report.ProblemCount++
	if len(ex.report.Problems) < maxListed {
		ex.report.Problems = append(ex.report.Problems, p)
	}
}
