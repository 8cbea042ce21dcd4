package scanner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// A runner runs the tool for jobs and probes. It never changes, so it is safe for concurrent use.
type runner struct {
	*Scanner
	trivy *trivyCache // nil for Grype
}

func newRunner(s *Scanner) *runner {
	if s.Tool.isTrivy {
		return &runner{Scanner: s, trivy: findTrivyCache()}
	}
	return &runner{Scanner: s}
}

// updates says which databases the tool may update, if the user's settings allow it.
type updates int

const (
	updatesOff updates = iota
	updatesJava
	updatesAll
)

func (u updates) environment() []string {
	onlyJava := []string{"GRYPE_DB_AUTO_UPDATE=false", "TRIVY_SKIP_DB_UPDATE=true", "TRIVY_SKIP_VEX_REPO_UPDATE=true"}
	return map[updates][]string{updatesOff: append(onlyJava, "TRIVY_SKIP_JAVA_DB_UPDATE=true"), updatesJava: onlyJava}[u]
}

type scanRequest struct {
	vex       VEX
	updates   updates
	env       []string // overrides the user's settings
	hidesJava bool     // Trivy must not see its Java database
}

var errTimeout = errors.New("the scan did not finish")

// scan runs the tool on the image that writeImage writes to a temporary directory.
func (r *runner) scan(ctx context.Context, request scanRequest, writeImage func(context.Context, *ocilayout.Writer) error) (*scan.Report, error) {
	timeout := cmp.Or(r.Timeout, DefaultTimeout)
	if request.updates != updatesOff {
		timeout = max(timeout, DefaultTimeout) // A limit for images may be too short for a database.
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w within %s", errTimeout, timeout))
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
	run, err := r.prepare(dir, request)
	if err != nil {
		return nil, err
	}
	w, err := ocilayout.NewWriter(dir)
	if err != nil {
		return nil, err
	}
	if err := writeImage(ctx, w); err != nil {
		return nil, err
	}
	report, suppressed, err := r.Tool.scan(ctx, run)
	if err != nil {
		return nil, err
	}
	if err := report.Normalize(); err != nil {
		return nil, err
	}
	if len(request.vex) == 0 {
		return report, nil
	}
	report.VEX = request.vex.fingerprint()
	report.Suppressed, err = countSuppressed(report, suppressed)
	return report, err
}

// prepare writes all that the tool needs to a temporary directory, except for the image.
func (r *runner) prepare(dir string, request scanRequest) (_ *run, err error) {
	prepared := &run{
		tool: r.Tool, maxOutput: cmp.Or(r.MaxOutput, DefaultMaxOutput), history: request.vex.history(),
		env:   slices.Concat(request.updates.environment(), request.env),
		image: filepath.Join(dir, layoutName), output: filepath.Join(dir, "output"), temp: filepath.Join(dir, "temp"),
	}
	if err := errors.Join(os.Mkdir(prepared.output, 0o700), os.Mkdir(prepared.temp, 0o700)); err != nil {
		return nil, err
	}
	if r.trivy != nil {
		prepared.env = append(prepared.env, "TRIVY_CACHE_DIR="+r.trivy.dir)
	}
	if request.hidesJava {
		prepared.cache = filepath.Join(dir, "cache")
		if err := r.trivy.linkWithoutJava(prepared.cache); err != nil {
			return nil, err
		}
	}
	prepared.otherVEX, err = request.vex.writeOtherFormats(dir)
	return prepared, err
}
