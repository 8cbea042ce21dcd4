package distgc

import (
	"sync"
	"time"
)

// Report says what a collection has done, or in a dry run would do.
type Report struct {
	Deleted Counts `json:"deleted"`
	Marked  Counts `json:"marked"`  // by this run
	Waiting Counts `json:"waiting"` // marked by earlier runs, and not deleted yet
	Kept    Counts `json:"kept"`    // marked by earlier runs, but in use
	// Next is when a run can delete more, or zero if no mark is within its grace period.
	Next time.Time `json:"next,omitzero"`
}

// Counts counts files.
type Counts struct {
	Manifests int   `json:"manifests"` // each counts once for each repository
	Blobs     int   `json:"blobs"`     // layers, configurations, and the content of manifests
	Links     int   `json:"links"`     // links of layers, referrer records, and entries of tags' histories
	Bytes     int64 `json:"bytes"`     // the size of the blobs
}

func (c *Counts) add(f *file) {
	switch f.kind {
	case blob:
		c.Blobs++
		c.Bytes += f.size
	case revision:
		c.Manifests++
	default:
		c.Links++
	}
}

// Item is a manifest or a blob that a collection has marked or deleted.
type Item struct {
	Done  string `json:"done"` // "marked" or "deleted"
	Kind  string `json:"kind"` // "manifest" or "blob"
	Name  string `json:"name"`
	Bytes int64  `json:"bytes,omitempty"`
}

// progress counts the files of one stage.
type progress struct {
	report func(stage string, done, total int) // may be nil

	mu          sync.Mutex // guards the following fields, and serializes the calls of report
	stage       string
	done, total int
}

func (p *progress) begin(stage string) {
	p.update(func() {
		p.stage = stage
		p.done, p.total = 0, 0
	})
}

func (p *progress) expect(files int) { p.update(func() { p.total += files }) }
func (p *progress) advance()         { p.update(func() { p.done++ }) }

func (p *progress) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	if p.report != nil {
		p.report(p.stage, p.done, p.total)
	}
}
