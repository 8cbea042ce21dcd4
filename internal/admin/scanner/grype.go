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
	Descriptor              struct {
		Name, Version string
		DB            struct {
			Status struct{ Built time.Time }
			Built  time.Time // the build date of a database with a schema version below 6, which lacks Status.Built
		}
	}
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
	report.Packages, err = readPackages(r, packagesFile)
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
	Type    string `json:"type"`
	Group   string `json:"group,omitempty"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl"`
}

// readPackages returns the packages in Grype's CycloneDX output. Before it parses the output as an
// SBOM, it removes the components without a package URL, which describe files and the operating
// system. The SBOM parser could fail on these components, because the list of files can exceed its
// size limit, and because the component for the operating system can lack a name.
func readPackages(r *run, name string) ([]scan.Package, error) {
	var list struct {
		Format      string      `json:"bomFormat,omitempty"`
		SpecVersion string      `json:"specVersion,omitempty"`
		Components  []component `json:"components,omitempty"`
	}
	if err := r.decode(name, &list); err != nil {
		return nil, err
	}
	list.Components = slices.DeleteFunc(list.Components, func(c component) bool { return c.PURL == "" || c.Name == "" })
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
