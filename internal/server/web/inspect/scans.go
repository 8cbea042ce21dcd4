package inspect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// These are the values of ScanStatus.State.
const (
	ScanNoFindings = "no_findings"
	ScanNoPackages = "no_packages"        // the scanner recognized no packages, so it could find nothing
	ScanUnchecked  = "system_not_checked" // there are no findings, but the system was left out
	ScanFindings   = "findings"
	ScanMissing    = "not_scanned"
	ScanFailed     = "failed"
)

// scanStates lists the scan states in order of increasing precedence. If the images of an index
// have different states, the index gets the state that comes last in this list.
var scanStates = []string{ScanNoFindings, ScanNoPackages, ScanUnchecked, ScanFindings, ScanMissing, ScanFailed}

// ScanStatus describes the scan status of an image. It is absent for artifacts, and before the
// registry's first scan. For several platforms, it has only the worst state and system, and the
// highest count at each level.
type ScanStatus struct {
	State string `json:"state" jsonschema:"enum=no_findings,enum=no_packages,enum=system_not_checked,enum=findings,enum=not_scanned,enum=failed"`
	// Findings counts the findings of the last successful scan by severity, even if a later scan
	// failed. For an index, the count for each severity is the maximum over the index's platforms.
	Findings scan.Counts `json:"findings"`
	// For an index, the system with the worst support. Absent if the scanner did not tell.
	System scan.System `json:"system,omitzero"`
	// The time of the last successful scan. A failed scan keeps its results.
	//
	// The remaining fields are set only for a single image, not for an index with several images.
	Scanned    time.Time `json:"scanned,omitzero"`
	Scanner    string    `json:"scanner,omitempty"`
	Database   time.Time `json:"database,omitzero"` // when the scanner's database was built
	Packages   int       `json:"packages,omitempty"`
	Fixable    int       `json:"fixable,omitempty"`
	Suppressed int       `json:"suppressed,omitempty"` // the number of findings that the operator's VEX documents have removed
	Failed     time.Time `json:"failed,omitzero"`
	Failure    string    `json:"failure,omitempty"` // why the last scan failed
}

func statusOf(r scans.Result) *ScanStatus {
	status := &ScanStatus{State: ScanMissing}
	if s := r.Summary; s != nil {
		status = &ScanStatus{
			State: ScanNoFindings, Findings: s.Findings, Scanned: s.Scanned, Scanner: s.Scanner, Database: s.Database, Packages: s.Packages, Fixable: s.Fixable.Total(),
			System: s.System, Suppressed: s.Suppressed,
		}
		switch {
		case s.Findings.Total() > 0:
			status.State = ScanFindings
		case s.System.IsUnchecked():
			status.State = ScanUnchecked
		case s.Packages == 0:
			status.State = ScanNoPackages
		}
	}
	if r.Failure != nil {
		status.State = ScanFailed
		status.Failed = r.Failure.At
		status.Failure = r.Failure.Reason
	}
	return status
}

// Label returns the state as text for display. It returns "" if the counts or the system's warning
// say enough.
func (s *ScanStatus) Label() string {
	if s.State == ScanMissing && s.Findings.Total() > 0 {
		return "partly scanned"
	}
	label := map[string]string{
		ScanNoFindings: "no findings", ScanNoPackages: "no packages recognized", ScanMissing: "not scanned", ScanFailed: "scan failed",
	}[s.State]
	// A scanner may lack advisories for a system without saying so, which only the reader can know.
	isEmpty := s.State == ScanNoFindings || s.State == ScanNoPackages
	if isEmpty && s.System.Name != "" && s.System.Warning() == "" {
		label += " (" + s.System.Name + ")"
	}
	return label
}

// Others returns the number of findings with a severity below "high".
func (s *ScanStatus) Others() int { return s.Findings.Total() - s.Findings.AtLeast(scan.High) }

// OthersLabel names the severity of the findings that Others counts.
func (s *ScanStatus) OthersLabel() string {
	for _, severity := range []scan.Severity{scan.Medium, scan.Low} {
		if n := s.Findings.At(severity); n == s.Others() {
			return severity.String()
		} else if n > 0 {
			return severity.String() + " or lower"
		}
	}
	return "unrated"
}

// Combine returns the worse state and the higher counts of two statuses, either of which may be
// nil.
func (s *ScanStatus) Combine(other *ScanStatus) *ScanStatus {
	if s == nil || other == nil {
		return cmp.Or(s, other)
	}
	state := scanStates[max(slices.Index(scanStates, s.State), slices.Index(scanStates, other.State))]
	return &ScanStatus{State: state, Findings: s.Findings.Max(other.Findings), System: s.System.Worse(other.System)}
}

// ReadScanStatus returns the combined status of one or more images.
func ReadScanStatus(ctx context.Context, store *scans.Store, repository string, digests []digest.Digest) (*ScanStatus, error) {
	results, err := store.Results(ctx, repository, digests...)
	if err != nil {
		return nil, err
	}
	all := statusOf(results[0])
	for _, result := range results[1:] {
		all = all.Combine(statusOf(result))
	}
	return all, nil
}

// isScannable reports whether the manifest needs a vulnerability scan. Indexes and known kinds of
// artifacts do not.
func (m *Manifest) isScannable() bool {
	return scans.Scannable(&db.Document{Config: m.Config, Layers: m.Layers})
}

// CombinedStatus returns one scan status for all container images in s, or nil if s has none.
func (in *Inspector) CombinedStatus(ctx context.Context, repository string, s Scannable) (*ScanStatus, error) {
	// Copy the slice before appending to it, because it belongs to an entry of the cache
	// in.artifacts.
	s.digests = slices.Clone(s.digests)
	for _, d := range s.absent {
		if _, m, err := in.readManifest(ctx, repository, d); err == nil {
			s.add(d, m)
		} else if !errors.Is(err, images.ErrManifestUnknown) {
			return nil, err
		}
	}
	if len(s.digests) == 0 {
		return nil, nil
	}
	status, err := ReadScanStatus(ctx, in.opt.Scans, repository, s.digests)
	if err == nil && s.partial && status.State != ScanFailed {
		status.State = ScanMissing
	}
	return status, err
}

// Scannable lists the container images that determine the scan status of a manifest: the images of
// an index, or else the manifest itself.
type Scannable struct {
	digests []digest.Digest
	absent  []digest.Digest // entries of the index whose manifests were missing when the index was read
	partial bool            // the index has further entries, or nested indexes, that were not read
}

func (s *Scannable) add(d digest.Digest, m *Manifest) {
	if m.isScannable() {
		s.digests = append(s.digests, d)
	}
	s.partial = s.partial || m.isIndex || m.Problem != nil
}

// ReadFindings returns the scan status and the findings of t.image, the manifest that the page
// shows. The status is nil if that manifest cannot be scanned, because it is not a container image.
func (in *Inspector) ReadFindings(ctx context.Context, t *Target) (*ScanStatus, []scan.Finding, error) {
	if !t.Image.isScannable() {
		return nil, nil, nil
	}
	result, err := in.opt.Scans.Result(ctx, t.Repository, t.Shown)
	if err != nil {
		return nil, nil, err
	}
	status := statusOf(result)
	if status.Findings.Total() == 0 {
		return status, nil, nil
	}
	report, err := route.WithSemaphore(ctx, in.documents, 1, func() (*scans.Report, error) { return in.opt.Scans.Report(ctx, result) })
	if err != nil {
		return nil, nil, err
	}
	return status, report.Findings, nil
}
