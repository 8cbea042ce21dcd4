package scanner

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Registry lists the images that need a scan, and stores the results of scans. It must be safe for
// concurrent use. apiclient.Client implements it.
type Registry interface {
	Due(ctx context.Context, maxAge time.Duration, vex string) (*search.DueImages, error)
	Urgent(ctx context.Context, wait time.Duration) ([]search.DueImage, error)
	StoreScan(ctx context.Context, repository string, d digest.Digest, upload scan.Upload) error
}

// These are the defaults of a Scanner.
const (
	DefaultTimeout   = 15 * time.Minute
	DefaultMaxOutput = 256 << 20
)

// Scanner scans the images of one registry. Tool, Registry, Source, and Done are required. Its
// callbacks run on the goroutine that has called Run or Watch.
type Scanner struct {
	Tool     *Tool
	Registry Registry
	Source   Source
	// Done is called after each image's outcome has been stored.
	Done func(Outcome)
	// Jobs is the number of images that are scanned at a time. Default: 1.
	Jobs int
	// VEXFiles names the operator's VEX documents, which are read again for each list of images.
	VEXFiles []string
	// Timeout limits the download and the scan of one image. Default: DefaultTimeout.
	Timeout time.Duration
	// MaxOutput limits the tool's output for one image, in bytes. Default: DefaultMaxOutput.
	MaxOutput int64
	// Warn, if set, is told about VEX statements without effect, and about Trivy's Java database.
	Warn func(warning string)
}

// Outcome is the result of one scan.
type Outcome struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Packages   int           `json:"packages"`
	Findings   scan.Counts   `json:"findings"`
	System     scan.System   `json:"system,omitzero"`
	Suppressed int           `json:"suppressed,omitempty"` // the findings that VEX statements have removed
	Failure    string        `json:"failure,omitempty"`    // why the scan failed; "" if it succeeded
}

// ErrNoRepositories means that the registry is empty, or that the user has no permission to scan
// any of its repositories.
var ErrNoRepositories = errors.New("this login may scan no repository; give it the scan permission in policy.access, or push an image first")

// ErrorPause is the least time for which Watch requests no due images after an error. It keeps
// retries infrequent, because each attempt may download an image.
const ErrorPause = 30 * time.Second

// Run scans images until none is due. That includes the images that were scanned with other VEX
// documents. If all is true, every image that was last scanned before the call is also due. A scan
// that fails is stored as a failure, and is not an error of Run. Run fails if the registry is
// unavailable, if a VEX document is unreadable, or if the tool cannot even scan an empty image.
func (s *Scanner) Run(ctx context.Context, all bool) error {
	ctx, cancel := context.WithCancel(ctx)
	d := newDispatcher(s)
	defer d.stop(cancel)
	if all {
		d.allSince = time.Now()
	}
	// The list comes before the probe, so that a wrong login is noticed before a long download.
	if err := d.listDue(ctx); err != nil {
		return err
	}
	for {
		if err := d.dispatch(ctx); err != nil {
			return err
		}
		if d.isIdle() {
			return nil
		}
		if err := d.await(ctx); err != nil {
			return err
		}
	}
}

// Watch scans images until ctx ends. It asks for due images at the given interval, and takes urgent
// ones at once. It calls report with each error on which Run would fail, and with nil whenever it
// has nothing left to do.
func (s *Scanner) Watch(ctx context.Context, interval time.Duration, report func(error)) {
	ctx, cancel := context.WithCancel(ctx)
	d := newDispatcher(s)
	defer d.stop(cancel)
	d.interval = interval
	pauseAfter := func(err error) {
		if err != nil && ctx.Err() == nil {
			d.due = dueList{expires: time.Now().Add(max(interval, ErrorPause))}
			report(err)
		}
	}
	// The first request makes the registry hold pulls, even while the probe runs.
	pauseAfter(d.listDue(ctx))
	for ctx.Err() == nil {
		pauseAfter(d.dispatch(ctx))
		if d.isIdle() {
			report(nil)
		}
		pauseAfter(d.await(ctx))
	}
}

func (s *Scanner) warn(warning string) {
	if s.Warn != nil {
		s.Warn(warning)
	}
}
