package importer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Report says what an import has done or, in a dry run, would do.
type Report struct {
	DryRun       bool               `json:"dry_run"`
	Complete     bool               `json:"complete"` // false if the import was interrupted; another run resumes it
	Repositories []RepositoryReport `json:"repositories"`
	Total        RepositoryReport   `json:"total"`
	Tokens       int                `json:"tokens,omitempty"` // number of restored tokens
	// Notes describes limitations of the source that did not make the import fail.
	Notes []string `json:"notes,omitempty"`
	// Displaced lists the protected tags, as REPOSITORY:TAG, that retention would delete now or
	// later because of the import. With Options.Displace, only a dry run fills it.
	Displaced []string `json:"displaced,omitempty"`
	// Kept lists the tags that were left unchanged because a client had pushed them to the target,
	// or because they would lose a signature.
	Kept []Problem `json:"kept,omitempty"`
	// Problems lists the repositories, manifests, and tags that could not be imported, with the
	// reasons.
	Problems []Problem `json:"problems"`
	// ProblemCount is the total number of problems. It exceeds the length of Problems if there are
	// too many to list.
	ProblemCount int `json:"problem_count"`
}

// RepositoryReport counts what an import has added to a repository.
type RepositoryReport struct {
	Repository string `json:"repository,omitempty"`
	Manifests  int    `json:"manifests"`
	Tags       int    `json:"tags"`      // tags that were set
	Unchanged  int    `json:"unchanged"` // tags that already had the right digest
	Blobs      int    `json:"blobs"`     // blobs that were transferred
	Bytes      int64  `json:"bytes"`     // total size of the transferred blobs
	// Sparse counts the manifests that an imported index lists, but that the source does not have.
	Sparse int `json:"sparse,omitempty"`
}

// Problem describes a repository, manifest, or tag that was skipped, and the reason.
type Problem = images.Problem

// maxListed is the maximum number of entries in each list of a report.
const maxListed = 10_000

// AddRepository adds the counts of one imported repository to r.Total. It also appends them to
// r.Repositories, unless that list already has maxListed entries.
func (r *Report) AddRepository(done RepositoryReport) {
	r.Total.add(done)
	if len(r.Repositories) < maxListed {
		r.Repositories = append(r.Repositories, done)
	}
}

// addCopies adds further counts for a repository that AddRepository has added.
func (r *Report) addCopies(done RepositoryReport) {
	r.Total.add(done)
	if i := slices.IndexFunc(r.Repositories, func(old RepositoryReport) bool { return old.Repository == done.Repository }); i >= 0 {
		r.Repositories[i].add(done)
	}
}

func (r *RepositoryReport) add(other RepositoryReport) {
	r.Manifests += other.Manifests
	r.Tags += other.Tags
	r.Unchanged += other.Unchanged
	r.Blobs += other.Blobs
	r.Bytes += other.Bytes
	r.Sparse += other.Sparse
}

// AddProblem counts a problem, and lists it unless the list is full.
func (r *Report) AddProblem(p Problem) {
	r.ProblemCount++
	if len(r.Problems) < maxListed {
		p.Repository = clip.Text(p.Repository, maxText)
		p.Tag = clip.Text(p.Tag, maxText)
		p.Reason = clip.Text(p.Reason, maxText)
		r.Problems = append(r.Problems, p)
	}
}

// AddNote adds a note, unless it is a duplicate or the list is full.
func (r *Report) AddNote(text string) {
	text = clip.Text(text, maxText)
	if len(r.Notes) < maxListed && !slices.Contains(r.Notes, text) {
		r.Notes = append(r.Notes, text)
	}
}

// Sort sorts the report's lists: Repositories, Problems, Kept, and Notes.
func (r *Report) Sort() {
	slices.SortFunc(r.Repositories, func(a, b RepositoryReport) int { return cmp.Compare(a.Repository, b.Repository) })
	slices.SortFunc(r.Problems, Problem.Compare)
	slices.SortFunc(r.Kept, Problem.Compare)
	slices.Sort(r.Notes)
}

func (im *Importer) problem(p Problem) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.progress.Problems.Add(1)
	im.report.AddProblem(p)
	if p.Repository != "" {
		// Do not also report this repository as matching nothing, because the problem already
		// explains why nothing was imported.
		im.coverage.AddRepository(p.Repository)
	}
	if images.AttachedTo(p.Tag) != "" {
		im.failedAttachments[p.Repository+":"+p.Tag] = true
	}
}

// hasFailed reports whether the import of an attached tag has failed.
func (im *Importer) hasFailed(repository, tag string) bool {
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.failedAttachments[repository+":"+tag]
}

// reportUnmatched adds a problem for each requested repository name or tag pattern that has matched
// nothing in the source.
func (im *Importer) reportUnmatched() {
	repositories, tags := im.coverage.Unmatched()
	if im.report.ProblemCount > 0 {
		// One of the problems may be that a repository could not be listed. That repository may
		// have matching tags, so do not report any tag pattern as unmatched.
		tags = nil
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
	for _, pattern := range im.coverage.UnusedTags() {
		im.note(fmt.Sprintf("no tag in the selected repositories matches %q", pattern))
	}
}

// maxText limits a text in the report, in bytes, because the source can send any length.
const maxText = 2000

func (im *Importer) note(text string) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.report.AddNote(text)
}

func (im *Importer) keep(p Problem) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if len(im.report.Kept) < maxListed {
		im.report.Kept = append(im.report.Kept, p)
	}
}
