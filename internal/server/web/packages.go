package web

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Packages describes the packages in an SBOM or, without one, in the last scan.
type Packages struct {
	Repository string             `json:"repository"`
	Tag        string             `json:"tag,omitempty"`
	Digest     digest.Digest      `json:"digest"`             // for an index, the digest of the selected platform's image
	Platform   string             `json:"platform,omitempty"` // the selected platform of an index
	Platforms  []inspect.Platform `json:"platforms,omitempty"`
	SBOMs      []inspect.Document `json:"sboms"`              // all SBOMs of the image
	Selected   digest.Digest      `json:"selected,omitempty"` // the digest of the SBOM that is listed
	Format     string             `json:"format,omitempty"`   // such as "SPDX 2.3"; "" if no SBOM was read
	Scanner    string             `json:"scanner,omitempty"`  // set if the packages come from a scan
	Search     string             `json:"search,omitempty"`
	// The packages that match the search, sorted by name.
	Packages   []sbom.Package  `json:"packages"`
	Problem    string          `json:"problem,omitempty"`    // why the SBOM could not be read
	Incomplete string          `json:"incomplete,omitempty"` // why only a part of the SBOM was read
	Notices    display.Notices `json:"notices,omitempty"`    // says what was cut or could not be read
}

// Reference returns the image's name for use in links.
func (p *Packages) Reference() string {
	return (&inspect.Target{Repository: p.Repository, Tag: p.Tag, Digest: p.Digest}).Reference()
}

// Shown returns the packages for the HTML page. The HTML page shows a limited number, whereas the
// JSON document has all packages.
func (p *Packages) Shown() []sbom.Package { return p.Packages[:min(len(p.Packages), maxRows)] }

func (h *Handler) packages(r *route.Request) (*route.Page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.Query("platform"))
	if err != nil {
		return nil, err
	}
	v := &Packages{
		Repository: t.Repository, Tag: t.Tag, Digest: cmp.Or(t.Shown, t.Digest), Platforms: t.Platforms, Platform: inspect.SelectedName(t.Platforms),
		Search: strings.ToLower(strings.TrimSpace(r.Query("q"))), Packages: []sbom.Package{}, Notices: t.Notices,
	}
	words, err := searchWords(v.Search)
	if err != nil {
		return nil, err
	}
	if v.SBOMs, err = h.inspector.SBOMs(r.Context(), t, &v.Notices); err != nil {
		return nil, err
	}
	candidates := v.SBOMs[:min(len(v.SBOMs), maxSBOMAttempts)]
	wanted := digest.Digest(r.Query("sbom"))
	if i := slices.IndexFunc(v.SBOMs, func(d inspect.Document) bool { return d.Digest == wanted }); i >= 0 {
		candidates = v.SBOMs[i : i+1]
	} else if wanted != "" {
		v.Notices.Add("The requested SBOM is not attached to this image.")
	}
	doc, err := h.selectSBOM(r.Context(), v, candidates)
	if err != nil {
		return nil, err
	}
	if v.Selected == "" {
		if doc, v.Scanner, err = h.inspector.ScannedPackages(r.Context(), t); err != nil {
			return nil, err
		}
	}
	if doc != nil {
		v.Format, v.Incomplete = doc.Format, doc.Incomplete
		for _, p := range doc.Packages {
			line := strings.ToLower(strings.Join([]string{p.Name, p.Version, p.Type, p.License}, " "))
			if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
				v.Packages = append(v.Packages, p)
			}
		}
	}
	return &route.Page{Title: "Packages of " + t.Reference(), Section: "repositories", Template: "packages.html", View: v}, nil
}

// maxSBOMAttempts limits how many SBOMs of an image a page reads in search of a readable one.
const maxSBOMAttempts = 3

// selectSBOM selects and returns the first candidate that can be read completely, or else in part.
// If none is readable, it selects the first one, and returns nil.
func (h *Handler) selectSBOM(ctx context.Context, v *Packages, candidates []inspect.Document) (selected *sbom.Document, _ error) {
	for i, d := range candidates {
		doc, problem, err := h.inspector.ReadSBOM(ctx, v.Repository, d.Digest)
		if err != nil {
			return nil, err
		}
		isComplete := doc != nil && doc.Incomplete == ""
		isFirstReadable := doc != nil && selected == nil
		if i == 0 || isFirstReadable || isComplete {
			selected = doc
			v.Selected = d.Digest
			v.Problem = problem
		}
		if isComplete {
			break
		}
	}
	return selected, nil
}
