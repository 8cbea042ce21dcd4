package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Registry lists the images that need a scan, and stores the results of scans. apiclient.Client
// implements it.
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

// Scanner scans the images of one registry, one at a time. Tool, Registry, Source, and Done are
// required.
type Scanner struct {
	Tool     *Tool
	Registry Registry
	Source   Source
	// Done is called after each image's outcome has been stored.
	Done func(Outcome)
	// VEXFiles names the operator's VEX documents, which Run reads again for each list of images.
	VEXFiles []string
	// Timeout limits the download and the scan of one image. Default: DefaultTimeout.
	Timeout time.Duration
	// MaxOutput limits the tool's output for one image, in bytes. Default: DefaultMaxOutput.
	MaxOutput int64
	// Warn, if set, is told which statements of the VEX documents have no effect.
	Warn func(warning string)

	warnedAbout string            // the fingerprint of the last VEX documents
	taken       []search.DueImage // see nextUrgent
}

// Outcome is the result of one scan.
type Outcome struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Packages   int           `json:"packages"`
	Findings   scan.Counts   `json:"findings"`
	Suppressed int           `json:"suppressed,omitempty"` // the findings that VEX statements have removed
	Failure    string        `json:"failure,omitempty"`    // why the scan failed; "" if it succeeded
}

// ErrNoRepositories means that the registry is empty, or that the user has no permission to scan
// any of its repositories.
var ErrNoRepositories = errors.New("this login may scan no repository; give it the scan permission in policy.access, or push an image first")

const (
	// listAge is how long the scanner works through one list of images before it requests a new
	// list. The time is short because the new list may begin with images that were just pushed, and
	// a pull rule may block these images until they are scanned.
	listAge = 30 * time.Second
	// maxIdleLists limits how long Run waits for the registry's search index, from which the
	// registry lists the due images. While that index is incomplete, an empty list does not mean
	// that no image is due. Run then retries up to this many times in a row before it fails. Each
	// request waits up to 10 seconds for the index.
	maxIdleLists = 90
)

// Run scans images until none is due. That includes the images that were scanned with other VEX
// documents. If all is true, every image that was last scanned before the call is also due. A scan
// that fails is stored as a failure, and is not an error of Run. Run fails if the registry is
// unavailable, if a VEX document is unreadable, or if the tool cannot even scan an empty image.
func (s *Scanner) Run(ctx context.Context, all bool) error {
	started := time.Now()
	attempted := make(map[search.DueImage]bool) // Each image gets one attempt, so that Run ends.
	for idle := 0; ; {
		var maxAge time.Duration
		if all {
			maxAge = time.Since(started)
		}
		vex, err := s.readVEX()
		if err != nil {
			return err
		}
		due, err := s.Registry.Due(ctx, maxAge, vex.fingerprint())
		if err != nil {
			return err
		}
		next := slices.DeleteFunc(due.Images, func(image search.DueImage) bool { return attempted[image] })
		switch {
		case due.Repositories == 0:
			return ErrNoRepositories
		case len(next) > 0:
			idle = 0
			err = s.scanSome(ctx, vex, next, attempted)
		case due.PendingRepositories == 0:
			return nil
		case idle == maxIdleLists:
			return fmt.Errorf("the registry cannot index %d of its repositories; its log has the reason", due.PendingRepositories)
		default:
			idle++
			err = s.Idle(ctx, time.Second)
		}
		if err != nil {
			return err
		}
	}
}

// scanSome scans the listed images in order, and the urgent ones in between. It stops early once
// listAge has passed, so that the caller can request a current list.
func (s *Scanner) scanSome(ctx context.Context, vex VEX, list []search.DueImage, attempted map[search.DueImage]bool) error {
	listed := time.Now()
	for _, image := range list {
		if attempted[image] {
			continue
		}
		if err := s.scanWithUrgent(ctx, vex, image, attempted); err != nil {
			return err
		}
		if time.Since(listed) > listAge {
			return nil
		}
	}
	return nil
}

func (s *Scanner) scanAndStore(ctx context.Context, vex VEX, image search.DueImage) error {
	if err := errors.Join(images.CheckRepository(image.Repository), images.CheckDigest(image.Digest)); err != nil {
		return fmt.Errorf("the registry lists an invalid image: %w", err)
	}
	outcome := Outcome{Repository: image.Repository, Digest: image.Digest}
	report, failure := s.scan(ctx, vex, func(ctx context.Context, w *ocilayout.Writer) error {
		if err := download(ctx, w, s.Source, image.Repository, image.Digest); err != nil {
			return fmt.Errorf("cannot download the image: %w", cmp.Or(context.Cause(ctx), err))
		}
		return nil
	})
	if errors.Is(failure, images.ErrBlocked) {
		return nil
	}
	var err error
	if failure == nil {
		outcome.Packages = len(report.Packages)
		outcome.Findings, _ = scan.Count(report.Findings)
		outcome.Suppressed = report.Suppressed
		if err = s.Registry.StoreScan(ctx, image.Repository, image.Digest, scan.Upload{Report: report}); isRefusedReport(err) {
			failure = err
		}
	}
	if failure != nil {
		// The failure may be the fault of the tool rather than of the image, so scan an empty image
		// as a test. Without this test, a broken tool, such as one without a vulnerability
		// database, would mark every image as failed.
		if _, err := s.scan(ctx, vex, writeEmptyImage); err != nil {
			return cmp.Or(context.Cause(ctx), s.explainBrokenTool(ctx, vex, err))
		}
		outcome = Outcome{Repository: image.Repository, Digest: image.Digest, Failure: scan.CleanText(failure.Error())}
		err = s.Registry.StoreScan(ctx, image.Repository, image.Digest, scan.Upload{Failure: outcome.Failure})
	}
	switch {
	case apiclient.Status(err) == http.StatusNotFound: // The image was deleted in the meantime.
		return nil
	case err == nil:
		s.Done(outcome)
	}
	return err
}

// explainBrokenTool looks for a VEX document that has caused the failure of an empty image's scan.
func (s *Scanner) explainBrokenTool(ctx context.Context, vex VEX, failure error) error {
	fails := func(documents VEX) bool {
		_, err := s.scan(ctx, documents, writeEmptyImage)
		return err != nil
	}
	if len(vex) > 0 && !fails(nil) {
		for i, d := range vex {
			if fails(vex[:i+1]) {
				return fmt.Errorf("the scanner rejects %s; correct it, or convert it to OpenVEX: %w", d.path, failure)
			}
		}
	}
	return fmt.Errorf("the scanner does not work: %w", failure)
}

func (s *Scanner) readVEX() (VEX, error) {
	vex, err := ReadVEX(s.VEXFiles)
	if err == nil {
		s.warnAbout(vex)
	}
	return vex, err
}

// warnAbout reports what the tool cannot honor, once for each version of the documents.
func (s *Scanner) warnAbout(vex VEX) {
	fingerprint := vex.fingerprint()
	if s.Warn == nil || fingerprint == s.warnedAbout {
		return
	}
	s.warnedAbout = fingerprint
	for _, warning := range vex.warnings(s.Tool) {
		s.Warn(warning)
	}
}

// isRefusedReport reports whether err means that a scan report is invalid or too large for the
// registry or for a proxy, so that sending it again cannot succeed.
func isRefusedReport(err error) bool {
	status := apiclient.Status(err)
	return errors.Is(err, scan.ErrInvalid) || status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge
}

// scan runs the tool on the image that writeImage writes to a temporary directory.
func (s *Scanner) scan(ctx context.Context, vex VEX, writeImage func(context.Context, *ocilayout.Writer) error) (*scan.Report, error) {
	timeout := cmp.Or(s.Timeout, DefaultTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the scan did not finish within %s", timeout))
	defer cancel()
	parent, err := filepath.Abs(os.TempDir())
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "elliptics-registry-scan-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	r := &run{
		tool: s.Tool, maxOutput: cmp.Or(s.MaxOutput, DefaultMaxOutput),
		image: filepath.Join(dir, layoutName), output: filepath.Join(dir, "output"), temp: filepath.Join(dir, "temp"),
	}
	w, err := ocilayout.NewWriter(dir)
	if err := errors.Join(err, os.Mkdir(r.output, 0o700), os.Mkdir(r.temp, 0o700)); err != nil {
		return nil, err
	}
	if err := writeImage(ctx, w); err != nil {
		return nil, err
	}
	r.history = vex.history()
	r.otherVEX, err = vex.writeOtherFormats(dir)
	if err != nil {
		return nil, err
	}
	report, suppressed, err := s.Tool.scan(ctx, r)
	if err != nil {
		return nil, err
	}
	if err := report.Normalize(); err != nil {
		return report, err
	}
	if len(vex) == 0 {
		return report, nil
	}
	report.VEX = vex.fingerprint()
	report.Suppressed, err = countSuppressed(report, suppressed)
	return report, err
}
