package fsck

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// Report is the result of a run.
type Report struct {
	Command     string                `json:"command"`
	DryRun      bool                  `json:"dry_run"`
	Begun       time.Time             `json:"begun"`
	Ended       time.Time             `json:"ended"`
	Complete    bool                  `json:"complete"`
	Records     int                   `json:"records"`
	Bytes       uint64                `json:"bytes"` // total size of the records in the group that has the most records
	Read        int64                 `json:"read"`  // bytes read by this run
	Unreachable []string              `json:"nodes_away,omitempty"`
	Problems    map[check.Problem]int `json:"problems"` // the number of findings for each kind of problem
	Repaired    int                   `json:"repaired"`
	Left        int                   `json:"left"`
	Findings    []check.Finding       `json:"findings"` // the first maxFindings findings
	// Evicted describes the blobs that are stored only in the S3 bucket, and is zero if there are
	// none. The field Bytes does not include these blobs.
	Evicted Evicted `json:"evicted,omitzero"`
	// Images are the images that cannot be pulled; see Repair and AddSavedImages. MayLackImages
	// means that the names of further images may be lost.
	Images        []Image `json:"images,omitempty"`
	MayLackImages bool    `json:"may_lack_images,omitempty"`
	// MayLackTags are the intact images that may have lost a tag, oldest first.
	MayLackTags []PushedImage `json:"may_lack_tags,omitempty"`

	// healErr is why a damaged blob was not fetched from the bucket, which may still have it.
	healErr error
}

// PushedImage is a manifest, with the time at which it was pushed.
type PushedImage struct {
	Name   string    `json:"name"` // REPOSITORY@DIGEST
	Pushed time.Time `json:"pushed"`
}

// SaveLastRun stores the summary of a run in the storage.
func SaveLastRun(ctx context.Context, s *backend.Storage, r *Report) error {
	return s.SaveLastRun(ctx, backend.LastRun{
		Command: r.Command, Ended: r.Ended, Took: r.Ended.Sub(r.Begun), Repaired: r.Repaired, Left: r.damageLeft(),
		Complete: r.Complete && len(r.Unreachable) == 0 && r.Evicted.Error == "" && r.Problems[check.ProblemUnlistable] == 0,
	})
}

// damageLeft counts the unrepaired findings, except unreachable groups, which the status of a
// registry reports only while they last.
func (r *Report) damageLeft() int { return r.Left - r.Problems[problemUnreachable] }

// report adds findings to the report.
func (r *run) report(findings ...check.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range findings {
		f = r.qualify(f)
		isDeferred := r.subjectOf(f) != "" && len(r.result.Findings) < maxFindings // see heal
		r.result.count(f)
		if r.opt.Found != nil && !isDeferred {
			r.opt.Found(f)
		}
	}
}

func (r *Report) count(f check.Finding) {
	r.Problems[f.Problem]++
	if f.Repaired {
		r.Repaired++
	} else {
		r.Left++
	}
	if len(r.Findings) < maxFindings {
		r.Findings = append(r.Findings, f)
	}
}

// countProblem adds n occurrences of a problem to the report's totals. It is for problems that are
// only counted, and not listed as individual findings.
func (r *run) countProblem(problem check.Problem, n int) {
	if n == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Problems[problem] += n
	if r.opt.DryRun {
		r.result.Left += n
	}
}
