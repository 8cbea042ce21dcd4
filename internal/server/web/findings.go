package web

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// scanningBegan reports whether any image has been scanned. Before the first scan, the pages show
// nothing about scans.
func (h *Handler) scanningBegan(ctx context.Context) (bool, error) {
	began, err := h.opt.Scans.Began(ctx)
	if !began.IsZero() {
		h.seenScans.Store(true)
	}
	return !began.IsZero(), err
}

// Finding describes a vulnerability in one version of one package.
//
// It is a vulnerability that a scan has found, with the additional data that the pages show.
type Finding struct {
	scan.Finding
	Advisory string `json:"advisory,omitempty"` // the URL of a public description
	// The exceptions for the vulnerability, and for the whole image.
	Exceptions []pullrules.Exception `json:"exceptions,omitempty"`
}

// describeFindings converts the findings of the image t for display. It adds to each finding the
// URL of an advisory and the exceptions to pull rules that apply.
func (h *Handler) describeFindings(ctx context.Context, t *inspect.Target, findings []scan.Finding) ([]Finding, error) {
	list := make([]Finding, len(findings))
	for i, f := range findings {
		list[i] = Finding{Finding: f, Advisory: advisoryURL(f.Names()...)}
	}
	if len(list) == 0 || !h.hasPullRules() {
		return list, nil
	}
	forImage, err := h.opt.PullRules.ImageExceptions(ctx, t.Repository, t.Shown)
	if err != nil {
		return nil, err
	}
	effective, err := h.effectiveRules(ctx)
	if err != nil {
		return nil, err
	}
	// Keep only the exceptions to rules that limit the severity of findings. An exception to a rule
	// that only requires a signature does not affect findings.
	rules := effective.Rules(t.Repository)
	forImage = slices.DeleteFunc(forImage, func(e pullrules.Exception) bool {
		return !slices.ContainsFunc(rules, func(r *policy.PullRule) bool { return r.Name == e.Rule && r.LimitsSeverity() })
	})
	for i := range list {
		list[i].Exceptions = append(effective.VulnerabilityExceptions(t.Repository, list[i].Names()), forImage...)
	}
	return list, nil
}

// topFindings is the number of findings on the page of an image.
const topFindings = 10

// addFindings fills in the scan status and the most severe findings.
func (h *Handler) addFindings(ctx context.Context, v *Image, t *inspect.Target) error {
	status, findings, err := h.inspector.ReadFindings(ctx, t)
	if err != nil {
		return err
	}
	v.Scan = status
	v.Findings, err = h.describeFindings(ctx, t, findings[:min(len(findings), topFindings)])
	return err
}

// FindingsPage describes the findings of one platform image, with the most severe first.
//
// For an index, that is the image of the selected platform.
type FindingsPage struct {
	Repository string              `json:"repository"`
	Tag        string              `json:"tag,omitempty"`
	Digest     digest.Digest       `json:"digest"` // the digest of the platform image
	Platform   string              `json:"platform,omitempty"`
	Platforms  []inspect.Platform  `json:"platforms,omitempty"`
	Scan       *inspect.ScanStatus `json:"scan,omitempty"` // nil for an artifact, which is not scanned
	Search     string              `json:"search,omitempty"`
	// The findings that match the search, with the most severe first.
	Findings []Finding       `json:"findings"`
	Notices  display.Notices `json:"notices,omitempty"` // says what was cut or could not be read
}

// Reference returns the image's name for use in links.
func (p *FindingsPage) Reference() string {
	return (&inspect.Target{Repository: p.Repository, Tag: p.Tag, Digest: p.Digest}).Reference()
}

// Shown returns the findings for the HTML page, which shows a limited number.
func (p *FindingsPage) Shown() []Finding { return p.Findings[:min(len(p.Findings), maxRows)] }

func (h *Handler) findings(r *route.Request) (*route.Page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.Query("platform"))
	if err != nil {
		return nil, err
	}
	v := &FindingsPage{
		Repository: t.Repository, Tag: t.Tag, Digest: cmp.Or(t.Shown, t.Digest), Platforms: t.Platforms, Platform: inspect.SelectedName(t.Platforms),
		Search: strings.TrimSpace(r.Query("q")), Notices: t.Notices,
	}
	words, err := searchWords(v.Search)
	if err != nil {
		return nil, err
	}
	var all []scan.Finding
	if v.Scan, all, err = h.inspector.ReadFindings(r.Context(), t); err != nil {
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
	return &route.Page{Title: "Vulnerabilities of " + t.Reference(), Section: "repositories", Template: "findings.html", View: v}, nil
}

// FindingChanges describes the findings that only one of two images has. It is absent for
// artifacts, and before the registry's first scan.
//
// It are the differences between the vulnerabilities that scans have found in two images.
type FindingChanges struct {
	Compared bool      `json:"compared"` // false unless scans have recognized packages in both images
	Added    []Finding `json:"added"`
	Fixed    []Finding `json:"fixed"`
}

// compareFindings stores the differences between the findings of two images in v.Findings. It does
// nothing if the registry has no scans, or if either target is not a container image.
func (h *Handler) compareFindings(r *route.Request, v *Comparison, from, to *inspect.Target) error {
	began, err := h.scanningBegan(r.Context())
	if err != nil {
		return err
	}
	if !began {
		return nil
	}
	before, old, err := h.inspector.ReadFindings(r.Context(), from)
	if err != nil {
		return err
	}
	if before == nil {
		return nil
	}
	after, current, err := h.inspector.ReadFindings(r.Context(), to)
	if err != nil {
		return err
	}
	if after == nil {
		return nil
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
	if !r.WantsJSON() {
		changes.Added = display.FirstRows(changes.Added, maxRows, "added findings", &v.Notices)
		changes.Fixed = display.FirstRows(changes.Fixed, maxRows, "fixed findings", &v.Notices)
	}
	if before.System.IsUnchecked() || after.System.IsUnchecked() {
		v.Notices.Add("The system packages of at least one image were not checked, so findings in them may only seem to be added or fixed.")
	}
	if before.Scanner != after.Scanner || before.Database.Sub(after.Database).Abs() > 48*time.Hour {
		v.Notices.Add("The images were scanned with different scanners or databases, which can also cause differences in the findings.")
	}
	return nil
}
