package scanner

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// grypeOutput is the part of Grype's JSON format that a report needs.
type grypeOutput struct {
	Matches, IgnoredMatches []grypeMatch
	Distro                  struct{ Name string }
	AlertsByPackage         []struct{ Alerts []grypeAlert }
	Descriptor              struct {
		Name, Version string
		DB            struct {
			Status struct{ Built time.Time }
			Built  time.Time // the build date of a database with a schema version below 6, which lacks Status.Built
		}
	}
}

type grypeAlert struct{ Type string }

// support returns what Grype says about the system. Grype never calls a system unsupported, but it
// matches Debian and RPM packages only through a distribution that it has recognized.
func (out *grypeOutput) support(list componentList) scan.Support {
	for _, p := range out.AlertsByPackage {
		if slices.Contains(p.Alerts, grypeAlert{"distro-eol"}) {
			return scan.Ended
		}
	}
	if out.Distro.Name == "" && slices.ContainsFunc(list.Components, component.needsDistribution) {
		return scan.Unchecked
	}
	return scan.NoWarning
}

type grypeMatch struct {
	Vulnerability struct {
		ID, Severity string
		Fix          struct{ Versions []string }
	}
	RelatedVulnerabilities []struct{ ID string }
	Artifact               struct{ Name, Version, PURL string }
	AppliedIgnoreRules     []grypeIgnoreRule
}

// grypeIgnoreRule is a reason why Grype ignores a match: a VEX statement, or one of its settings.
type grypeIgnoreRule struct {
	VEXStatus string `json:"vex-status"`
}

func (r grypeIgnoreRule) isVEX() bool { return r.VEXStatus != "" }

func (m *grypeMatch) convert() scan.Finding {
	var related []string
	for _, v := range m.RelatedVulnerabilities {
		related = append(related, v.ID)
	}
	f := newFinding(m.Vulnerability.ID, related, m.Vulnerability.Severity)
	f.Package = m.Artifact.Name
	f.Version = m.Artifact.Version
	f.Fix = strings.Join(m.Vulnerability.Fix.Versions, ", ")
	return f
}

// scanWithGrype scans an image with Grype. It requests two output formats in one run, because the
// JSON output omits the packages without findings, and the CycloneDX output omits the versions that
// fix a vulnerability.
//
// It applies the VEX statements itself. Grype would take the oldest statement, and would match a
// CVE only with --by-cve, which drops all but the first CVE of an advisory.
func scanWithGrype(ctx context.Context, r *run) (_ *scan.Report, suppressed []scan.Finding, _ error) {
	const findingsFile, packagesFile = "findings.json", "packages.json"
	// The empty --fail-on overrides any severity threshold in the user's Grype settings. With a
	// threshold, Grype would exit with an error for a vulnerable image.
	args := []string{"oci-dir:" + r.image, "-o", "json=" + r.file(findingsFile), "-o", "cyclonedx-json=" + r.file(packagesFile), "--fail-on="}
	err := r.exec(ctx, args...)
	if err != nil {
		return nil, nil, err
	}
	var out grypeOutput
	if err := r.decode(findingsFile, &out); err != nil {
		return nil, nil, err
	}
	if out.Matches == nil || out.Descriptor.Name == "" {
		return nil, nil, fmt.Errorf("%w: it is not in Grype's JSON format", errOutput)
	}
	report := &scan.Report{
		Scanner: "grype " + out.Descriptor.Version, Database: cmp.Or(out.Descriptor.DB.Status.Built, out.Descriptor.DB.Built), Findings: []scan.Finding{},
	}
	statements, err := grypeStatements(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	statements = append(statements, r.history...)
	for _, m := range out.Matches {
		if f := m.convert(); statements.suppresses(f, m.Artifact.PURL) {
			suppressed = append(suppressed, f)
		} else {
			report.Findings = append(report.Findings, f)
		}
	}
	var list componentList
	if err := r.decode(packagesFile, &list); err != nil {
		return nil, nil, err
	}
	report.System = scan.System{Name: list.systemName(), Support: out.support(list)}
	report.Packages, err = list.packages()
	return report, suppressed, err
}

// grypeStatements runs Grype with the documents that are not OpenVEX, and returns a statement for
// each match that they suppress.
func grypeStatements(ctx context.Context, r *run) (statements history, _ error) {
	if len(r.otherVEX) == 0 {
		return nil, nil
	}
	const file = "suppressed.json"
	args := []string{"oci-dir:" + r.image, "-o", "json=" + r.file(file), "--fail-on=", "--by-cve"}
	if err := r.exec(ctx, append(args, r.otherVEX...)...); err != nil {
		return nil, err
	}
	var out grypeOutput
	if err := r.decode(file, &out); err != nil {
		return nil, err
	}
	for _, m := range out.IgnoredMatches {
		if slices.ContainsFunc(m.AppliedIgnoreRules, grypeIgnoreRule.isVEX) {
			statements = append(statements, statement{
				Vulnerability: vulnerability{Name: m.Vulnerability.ID}, Products: []product{{ID: m.Artifact.PURL}}, Status: "not_affected",
			})
		}
	}
	return statements, nil
}

// component is the part of a CycloneDX component that identifies a package.
type component struct {
	Type       string     `json:"type"`
	Group      string     `json:"group,omitempty"`
	Name       string     `json:"name"`
	Version    string     `json:"version"`
	PURL       string     `json:"purl"`
	Properties []property `json:"properties,omitempty"`
}

type property struct{ Name, Value string }

// needsDistribution ignores the package URL, which a package of an unknown distribution lacks.
func (c component) needsDistribution() bool {
	const key = "syft:package:type"
	return slices.Contains(c.Properties, property{key, "deb"}) || slices.Contains(c.Properties, property{key, "rpm"})
}

// componentList is the part of Grype's CycloneDX output that a report needs.
type componentList struct {
	Format      string      `json:"bomFormat,omitempty"`
	SpecVersion string      `json:"specVersion,omitempty"`
	Components  []component `json:"components,omitempty"`
}

// systemName returns the name in the image's os-release. Grype's JSON output calls Kali "debian".
func (list componentList) systemName() string {
	for _, c := range list.Components {
		if c.Type == "operating-system" {
			return systemName(c.Name, c.Version)
		}
	}
	return ""
}

// packages parses the list as an SBOM, without the components that lack a package URL. Most of them
// describe files and the operating system. The SBOM parser could fail on these, because the list of
// files can exceed its size limit, and because the system's component can lack a name.
func (list componentList) packages() ([]scan.Package, error) {
	all := list.Components
	list.Components = nil
	for _, c := range all {
		if c.PURL != "" && c.Name != "" {
			c.Properties = nil
			list.Components = append(list.Components, c)
		}
	}
	content, err := json.Marshal(list)
	if err != nil {
		return nil, err
	}
	doc, err := sbom.Read(bytes.NewReader(content))
	switch {
	case err != nil:
		return nil, fmt.Errorf("the scanner's package list cannot be read, because %w", err)
	case doc.Format == "" || doc.Incomplete != "":
		return nil, fmt.Errorf("the scanner's package list cannot be read, because %s", cmp.Or(doc.Incomplete, "it is not CycloneDX"))
	}
	packages := []scan.Package{}
	for _, p := range doc.Packages {
		if p.Type != "" {
			packages = append(packages, scan.Package{Name: p.Name, Version: p.Version, Type: p.Type, SourcePackage: p.SourcePackage, SourceVersion: p.SourceVersion})
		}
	}
	return packages, nil
}
