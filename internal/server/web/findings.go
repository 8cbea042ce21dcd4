package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// These are the values of ScanStatus.State.
const (
	scanNoFindings = "no_findings"
	scanNoPackages = "no_packages" // the scanner recognized no packages, so it could find nothing
	scanFindings   = "findings"
	scanMissing    = "not_scanned"
	scanFailed     = "failed"
)

// scanStates lists the scan states in order of increasing precedence. If the images of an index
// have different states, the index gets the state that comes last in this list.
var scanStates = []string{scanNoFindings, scanNoPackages, scanFindings, scanMissing, scanFailed}

// ScanStatus summarizes the scans of an image, or of all images of an index.
type ScanStatus struct {
	State string `json:"state"`
	// Findings counts the findings of the last successful scan by severity, even if a later scan
	// failed. For an index, the count for each severity is the maximum over the index's platforms.
	Findings scan.Counts `json:"findings"`
	// The remaining fields are set only for a single image, not for an index with several images.
	Scanned    time.Time `json:"scanned,omitzero"` // the time of the last successful scan
	Scanner    string    `json:"scanner,omitempty"`
	Database   time.Time `json:"database,omitzero"`
	Packages   int       `json:"packages,omitempty"`
	Fixable    int       `json:"fixable,omitempty"`
	Suppressed int       `json:"suppressed,omitempty"` // the findings that VEX statements have removed
	Failed     time.Time `json:"failed,omitzero"`
	Failure    string    `json:"failure,omitempty"`
}

func statusOf(r scans.Result) *ScanStatus {
	status := &ScanStatus{State: scanMissing}
	if s := r.Summary; s != nil {
		status = &ScanStatus{
			State: scanNoFindings, Findings: s.Findings, Scanned: s.Scanned, Scanner: s.Scanner, Database: s.Database, Packages: s.Packages, Fixable: s.Fixable.Total(),
			Suppressed: s.Suppressed,
		}
		if s.Findings.Total() > 0 {
			status.State = scanFindings
		} else if s.Packages == 0 {
			status.State = scanNoPackages
		}
	}
	if r.Failure != nil {
		status.State = scanFailed
		status.Failed = r.Failure.At
		status.Failure = r.Failure.Reason
	}
	return status
}

// Label returns the state as text for display. It returns "" for a complete scan with findings, for
// which the page shows only the counts.
func (s *ScanStatus) Label() string {
	if s.State == scanMissing && s.Findings.Total() > 0 {
		return "partly scanned"
	}
	return map[string]string{
		scanNoFindings: "no findings", scanNoPackages: "no packages recognized", scanMissing: "not scanned", scanFailed: "scan failed",
	}[s.State]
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

// readScanStatus returns the combined status of one or more images.
func readScanStatus(ctx context.Context, store *scans.Store, repository string, digests []digest.Digest) (*ScanStatus, error) {
	results, err := store.Results(ctx, repository, digests...)
	if err != nil {
		return nil, err
	}
	all := statusOf(results[0])
	for _, result := range results[1:] {
		all = all.combine(statusOf(result))
	}
	return all, nil
}

// combine returns the worse state and the higher counts of two statuses, either of which may be
// nil.
func (s *ScanStatus) combine(other *ScanStatus) *ScanStatus {
	if s == nil || other == nil {
		return cmp.Or(s, other)
	}
	state := scanStates[max(slices.Index(scanStates, s.State), slices.Index(scanStates, other.State))]
	return &ScanStatus{State: state, Findings: s.Findings.Max(other.Findings)}
}

// scanningBegan reports whether any image has been scanned. Before the first scan, the pages show
// nothing about scans.
func (h *Handler) scanningBegan(ctx context.Context) (bool, error) {
	began, err := h.opt.Scans.Began(ctx)
	if !began.IsZero() {
		h.seenScans.Store(true)
	}
	return !began.IsZero(), err
}

// isScannable reports whether the manifest needs a vulnerability scan. Indexes and known kinds of
// artifacts do not.
func (m *manifest) isScannable() bool {
	return scans.Scannable(&db.Document{Config: m.Config, Layers: m.Layers})
}

// combinedStatus returns one scan status for all container images in s, or nil if s has none.
func (in *inspector) combinedStatus(ctx context.Context, repository string, s scannable) (*ScanStatus, error) {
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
	status, err := readScanStatus(ctx, in.opt.Scans, repository, s.digests)
	if err == nil && s.partial && status.State != scanFailed {
		status.State = scanMissing
	}
	return status, err
}

// scannable lists the container images that determine the scan status of a manifest: the images of
// an index, or else the manifest itself.
type scannable struct {
	digests []digest.Digest
	absent  []digest.Digest // entries of the index whose manifests were missing when the index was read
	partial bool            // the index has further entries, or nested indexes, that were not read
}

func (s *scannable) add(d digest.Digest, m *manifest) {
	if m.isScannable() {
		s.digests = append(s.digests, d)
	}
	s.partial = s.partial || m.isIndex || m.problem != nil
}

// readFindings returns the scan status and the findings of t.image, the manifest that the page
// shows. The status is nil if that manifest cannot be scanned, because it is not a container image.
func (in *inspector) readFindings(ctx context.Context, t *target) (*ScanStatus, []scan.Finding, error) {
	if !t.image.isScannable() {
		return nil, nil, nil
	}
	result, err := in.opt.Scans.Result(ctx, t.repository, t.shown)
	if err != nil {
		return nil, nil, err
	}
	status := statusOf(result)
	if status.Findings.Total() == 0 {
		return status, nil, nil
	}
	report, err := withReader(ctx, in.documents, 1, func() (*scans.Report, error) { return in.opt.Scans.Report(ctx, result) })
	if err != nil {
		return nil, nil, err
	}
	return status, report.Findings, nil
}

// Finding is a vulnerability that a scan has found, with the additional data that the pages show.
type Finding struct {
	scan.Finding
	Advisory string `json:"advisory,omitempty"` // the URL of a public description
	// Exceptions lists the exceptions to pull rules that apply to this finding. An exception either
	// tolerates this vulnerability, or exempts the whole image from a rule.
	Exceptions []pullrules.Exception `json:"exceptions,omitempty"`
}

// describeFindings converts the findings of the image t for display. It adds to each finding the
// URL of an advisory and the exceptions to pull rules that apply.
func (h *Handler) describeFindings(ctx context.Context, t *target, findings []scan.Finding) ([]Finding, error) {
	list := make([]Finding, len(findings))
	for i, f := range findings {
		list[i] = Finding{Finding: f, Advisory: advisoryURL(f.Names()...)}
	}
	if len(list) == 0 || !h.hasPullRules() {
		return list, nil
	}
	forImage, err := h.opt.PullRules.ImageExceptions(ctx, t.repository, t.shown)
	if err != nil {
		return nil, err
	}
	effective, err := h.effectiveRules(ctx)
	if err != nil {
		return nil, err
	}
	// Keep only the exceptions to rules that limit the severity of findings. An exception to a rule
	// that only requires a signature does not affect findings.
	rules := effective.Rules(t.repository)
	forImage = slices.DeleteFunc(forImage, func(e pullrules.Exception) bool {
		return !slices.ContainsFunc(rules, func(r *policy.PullRule) bool { return r.Name == e.Rule && r.LimitsSeverity() })
	})
	for i := range list {
		list[i].Exceptions = append(effective.VulnerabilityExceptions(t.repository, list[i].Names()), forImage...)
	}
	return list, nil
}

// topFindings is the number of findings on the page of an image.
const topFindings = 10

// addFindings fills in the scan status and the most severe findings.
func (h *Handler) addFindings(ctx context.Context, v *Image, t *target) error {
	status, findings, err := h.inspector.readFindings(ctx, t)
	if err != nil {
		return err
	}
	v.Scan = status
	v.Findings, err = h.describeFindings(ctx, t, findings[:min(len(findings), topFindings)])
	return err
}

// FindingsPage lists the vulnerabilities of one image. For an index, that is the image of the
// selected platform.
type FindingsPage struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"` // for an index, the digest of the selected platform's image
	Platform   string        `json:"platform,omitempty"`
	Platforms  []Platform    `json:"platforms,omitempty"`
	Scan       *ScanStatus   `json:"scan,omitempty"` // nil for an artifact, which is not scanned
	Search     string        `json:"search,omitempty"`
	// Findings are the findings that match Search, with the most severe first.
	Findings []Finding `json:"findings"`
	Notices  Notices   `json:"notices,omitempty"`
}

// Reference returns the image's name for use in links.
func (p *FindingsPage) Reference() string {
	return (&target{repository: p.Repository, tag: p.Tag, digest: p.Digest}).reference()
}

// Shown returns the findings for the HTML page, which shows a limited number.
func (p *FindingsPage) Shown() []Finding { return p.Findings[:min(len(p.Findings), maxRows)] }

func (h *Handler) findings(r *request) (*page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.query("platform"))
	if err != nil {
		return nil, err
	}
	v := &FindingsPage{
		Repository: t.repository, Tag: t.tag, Digest: cmp.Or(t.shown, t.digest), Platforms: t.platforms, Platform: selectedName(t.platforms),
		Search: strings.TrimSpace(r.query("q")), Notices: t.notices,
	}
	words, err := searchWords(v.Search)
	if err != nil {
		return nil, err
	}
	var all []scan.Finding
	if v.Scan, all, err = h.inspector.readFindings(r.Context(), t); err != nil {
		return nil, err
	}
	var matching []scan.Finding
	for _, f := range all {
		line := strings.ToLower(strings.Join(append(f.Names(), f.Severity.String(), f.Package, f.Version), " "))
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
			matching = append(matching, f)
		}
	}
	if v.Findings, err = h.describeFindings(r.Context(), t, matching); err != nil {
		return nil, err
	}
	return &page{Title: "Vulnerabilities of " + t.reference(), Section: "repositories", template: "findings.html", view: v}, nil
}

// FindingChanges are the differences between the vulnerabilities that scans have found in two
// images.
type FindingChanges struct {
	// Compared is true if the scanner recognized packages in both images. If it is false, Added and
	// Fixed are empty.
	Compared bool      `json:"compared"`
	Added    []Finding `json:"added"`
	Fixed    []Finding `json:"fixed"`
}

// compareFindings stores the differences between the findings of two images in v.Findings. It does
// nothing if the registry has no scans, or if either target is not a container image.
func (h *Handler) compareFindings(r *request, v *Comparison, from, to *target) error {
	if began, err := h.scanningBegan(r.Context()); err != nil || !began {
		return err
	}
	before, old, err := h.inspector.readFindings(r.Context(), from)
	if err != nil || before == nil {
		return err
	}
	after, current, err := h.inspector.readFindings(r.Context(), to)
	if err != nil || after == nil {
		return err
	}
	changes := &FindingChanges{Compared: before.Packages > 0 && after.Packages > 0, Added: []Finding{}, Fixed: []Finding{}}
	v.Findings = changes
	if !changes.Compared {
		return nil
	}
	if changes.Added, err = h.describeFindings(r.Context(), to, scan.Subtract(current, old)); err != nil {
		return err
	}
	if changes.Fixed, err = h.describeFindings(r.Context(), from, scan.Subtract(old, current)); err != nil {
		return err
	}
	if !r.wantsJSON() {
		changes.Added = firstRows(changes.Added, maxRows, "added findings", &v.Notices)
		changes.Fixed = firstRows(changes.Fixed, maxRows, "fixed findings", &v.Notices)
	}
	if before.Scanner != after.Scanner || before.Database.Sub(after.Database).Abs() > 48*time.Hour {
		v.Notices.add("The images were scanned with different scanners or databases, which can also cause differences in the findings.")
	}
	return nil
}
