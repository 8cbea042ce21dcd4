package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// A job scans one image, and stores the report for the image and its copies.
type job struct {
	image         search.DueImage
	copies        []search.DueImage // the same digest in other repositories
	vex           VEX
	isFromDueList bool
	isRescan      bool

	// These fields describe the previous attempts.
	after     sequel
	hasFailed bool
	discards  int

	// The dispatcher sets these fields for each attempt.
	health health
	kept   *scan.Report // replaces the scan, unless it is nil
	cancel context.CancelFunc
}

// newJob returns a job for an image and for its copies in a list.
func newJob(image search.DueImage, list []search.DueImage, vex VEX) *job {
	j := &job{image: image, vex: vex}
	for _, other := range list {
		if other.Digest == image.Digest && other != image {
			j.copies = append(j.copies, other)
		}
	}
	return j
}

// A sequel says what must follow an attempt.
type sequel int

const (
	nothing        sequel = iota
	leaveDue              // the job was canceled
	repeat                // the scan has failed for the first time
	repeatAlone           // the tool was killed, perhaps because other jobs took the memory
	repeatWithJava        // the image needs the Java database, which is arriving
	discard               // the databases were unreliable during the scan
)

type jobResult struct {
	job       *job
	sequel    sequel
	attempted []search.DueImage
	outcomes  []Outcome
	reusable  *keptReport // nil unless a new report also holds for other repositories
	java      *javaCheck  // nil unless the tool has run
	err       error
}

// work makes one attempt at a job.
func (r *runner) work(ctx context.Context, j *job) jobResult {
	result := jobResult{job: j}
	if j.kept != nil {
		result.err = r.storeForCopies(ctx, &result, j.kept)
	} else {
		result.err = r.scanAndStore(ctx, &result)
	}
	if ctx.Err() != nil {
		return jobResult{job: j, sequel: leaveDue, outcomes: result.outcomes}
	}
	return result
}

func (r *runner) scanAndStore(ctx context.Context, result *jobResult) error {
	j := result.job
	if err := checkListed(j.image); err != nil {
		return err
	}
	started, files := time.Now(), r.trivy.files()
	isComplete := false
	request := scanRequest{vex: j.vex, hidesJava: j.health.java.state == javaDamaged}
	report, failure := r.scan(ctx, request, func(ctx context.Context, w *ocilayout.Writer) (err error) {
		isComplete, err = download(ctx, w, r.Source, j.image.Repository, j.image.Digest)
		if err != nil && !errors.Is(err, errEROFS) {
			return fmt.Errorf("cannot download the image: %w", cmp.Or(context.Cause(ctx), err))
		}
		return err
	})
	if errors.Is(failure, images.ErrBlocked) {
		result.attempted = append(result.attempted, j.image)
		return nil
	}
	result.java = new(r.checkJava(ctx, updatesOff))
	before, after := j.health.java.state, result.java.state
	switch {
	case after > before, !files.equal(r.trivy.files()):
		result.sequel = discard
	case failure == nil && isComplete:
		result.reusable = &keptReport{Report: report, scanned: started, files: files}
		return r.storeForCopies(ctx, result, report)
	case failure == nil: // Another repository may have the layers that this one lacks.
		return r.storeReport(ctx, result, j.image, report)
	case lacksJava(failure) && (after < before || j.health.probing == javaUpdate):
		result.sequel = repeatWithJava
	case j.hasFailed, errors.Is(failure, errTimeout):
		if err := r.blameTool(ctx, request); err != nil {
			return err
		}
		return r.store(ctx, result, j.image, scan.Upload{Failure: scan.CleanText(failure.Error())})
	case wasKilled(failure):
		result.sequel = repeatAlone
	default:
		result.sequel = repeat
	}
	return nil
}

func checkListed(image search.DueImage) error {
	if err := errors.Join(images.CheckRepository(image.Repository), images.CheckDigest(image.Digest)); err != nil {
		return fmt.Errorf("the registry lists an invalid image: %w", err)
	}
	return nil
}

// wasKilled reports whether a signal has ended the tool, or SIGKILL the child of a wrapper script.
func wasKilled(failure error) bool {
	exit, ok := errors.AsType[*exec.ExitError](failure)
	return ok && (exit.ExitCode() == -1 || exit.ExitCode() == 128+9)
}

// storeForCopies uploads a report to each repository, so that the registry checks each permission.
func (r *runner) storeForCopies(ctx context.Context, result *jobResult, report *scan.Report) error {
	for _, image := range append([]search.DueImage{result.job.image}, result.job.copies...) {
		if err := checkListed(image); err != nil {
			return err
		}
		if err := r.storeReport(ctx, result, image, report); err != nil {
			return err
		}
	}
	return nil
}

// storeReport stores a failure instead if the report is invalid or too large for the registry or
// for a proxy, because sending it again cannot succeed.
func (r *runner) storeReport(ctx context.Context, result *jobResult, image search.DueImage, report *scan.Report) error {
	err := r.store(ctx, result, image, scan.Upload{Report: report})
	status := apiclient.Status(err)
	if errors.Is(err, scan.ErrInvalid) || status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge {
		return r.store(ctx, result, image, scan.Upload{Failure: scan.CleanText(err.Error())})
	}
	return err
}

func (r *runner) store(ctx context.Context, result *jobResult, image search.DueImage, upload scan.Upload) error {
	result.attempted = append(result.attempted, image)
	err := r.Registry.StoreScan(ctx, image.Repository, image.Digest, upload)
	if apiclient.Status(err) == http.StatusNotFound { // The image was deleted in the meantime.
		return nil
	}
	if err != nil {
		return err
	}
	outcome := Outcome{Repository: image.Repository, Digest: image.Digest, Failure: upload.Failure}
	if report := upload.Report; report != nil {
		outcome.Packages = len(report.Packages)
		outcome.Findings, _ = scan.Count(report.Findings)
		outcome.System = report.System
		outcome.Suppressed = report.Suppressed
	}
	result.outcomes = append(result.outcomes, outcome)
	return nil
}
