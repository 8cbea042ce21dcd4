package scanner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

const probeInterval = time.Hour

var errBrokenTool = errors.New("the scanner does not work")

// The probe has two stages, so that a download of Trivy's Java database delays no other scan.
type probeStage int

const (
	noProbe    probeStage = iota
	mainProbe             // scans an empty image, which updates the vulnerability database
	javaUpdate            // scans a nested JAR file, which updates Trivy's Java database
)

// health is what the probes have shown about the tool.
type health struct {
	isProven  bool // jobs may start
	java      javaCheck
	probing   probeStage
	nextProbe time.Time
}

func (h *health) isProbeDue() bool { return h.probing == noProbe && !time.Now().Before(h.nextProbe) }

// distrust starts no further job until a probe has passed.
func (h *health) distrust() {
	h.isProven = false
	h.nextProbe = time.Now().Add(ErrorPause)
}

// javaState says what Trivy does with an image that has JAR files. Higher states are worse.
type javaState int

const (
	javaWorks   javaState = iota // also the state of Grype, which needs no Java database
	javaMissing                  // Trivy fails by itself
	javaDamaged                  // Trivy may skip the files silently, so it must not see the database
)

type javaCheck struct {
	state javaState
	cause string // "" for javaWorks
}

type probeResult struct {
	database time.Time // when the vulnerability database was built
	java     javaCheck
	err      error
}

func (d *dispatcher) startProbe(ctx context.Context, stage probeStage) {
	d.health.probing = stage
	go func() { d.probed <- d.probe(ctx, stage) }()
}

func (r *runner) probe(ctx context.Context, stage probeStage) probeResult {
	if stage == javaUpdate {
		return probeResult{java: r.checkJava(ctx, updatesJava)}
	}
	report, err := r.scan(ctx, scanRequest{updates: updatesAll}, writeEmptyImage)
	if err != nil {
		return probeResult{err: fmt.Errorf("%w: %w", errBrokenTool, err)}
	}
	return probeResult{database: report.Database, java: r.checkJava(ctx, updatesOff)}
}

func (d *dispatcher) finishProbe(ctx context.Context, r probeResult) error {
	stage := d.health.probing
	d.health.probing = noProbe
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case r.err != nil:
		d.health.distrust()
		return r.err
	case stage == mainProbe:
		d.health.isProven = true
		d.health.nextProbe = time.Now().Add(probeInterval)
		d.kept.database = r.database
		d.noteJava(r.java)
		if d.trivy.mayUpdateJava() {
			d.startProbe(ctx, javaUpdate)
		}
	case r.java.state == javaMissing: // A failed download leaves the previous database in place.
		d.warn("cannot download Trivy's Java database: " + r.java.cause)
	default:
		d.noteJava(r.java)
	}
	return nil
}

func (d *dispatcher) noteJava(check javaCheck) {
	isNewDamage := check.state == javaDamaged && d.health.java.state != javaDamaged
	if isNewDamage && d.health.probing != javaUpdate {
		d.warn("images with JAR files cannot be scanned for now: " + check.cause)
	}
	d.health.java = check
}

// checkJava tests whether Trivy finds a package in a nested JAR file. With a damaged Java database,
// Trivy skips such a file, and still exits with 0.
func (r *runner) checkJava(ctx context.Context, updates updates) javaCheck {
	if r.trivy == nil {
		return javaCheck{}
	}
	report, err := r.scan(ctx, scanRequest{updates: updates, env: includeJava}, writeJavaImage)
	switch missing, isMissing := errors.AsType[*noJavaError](err); {
	case isMissing:
		return javaCheck{javaMissing, missing.cause}
	case err != nil:
		return javaCheck{javaDamaged, err.Error()}
	case !slices.ContainsFunc(report.Packages, func(p scan.Package) bool { return p.Name == probePackage }):
		return javaCheck{javaDamaged, `Trivy overlooks the package in a test image, so its Java database is incomplete; replace it, or run "trivy clean --java-db"`}
	}
	return javaCheck{}
}

// blameTool returns an error if a scan has failed because of the tool or a VEX document, rather
// than the image. Without this test, a tool without a database would mark every image as failed.
func (r *runner) blameTool(ctx context.Context, request scanRequest) error {
	vex := request.vex
	scanWith := func(documents VEX) error {
		request.vex = documents
		_, err := r.scan(ctx, request, writeEmptyImage)
		return err
	}
	failure := scanWith(vex)
	if failure == nil {
		return nil
	}
	if len(vex) > 0 && scanWith(nil) == nil {
		for i, d := range vex {
			if scanWith(vex[:i+1]) != nil {
				return fmt.Errorf("the scanner rejects %s; correct it, or convert it to OpenVEX: %w", d.path, failure)
			}
		}
	}
	return fmt.Errorf("%w: %w", errBrokenTool, failure)
}
