package scanner

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// grypeOutput is the part of Grype's JSON format that a report needs.
type grypeOutput struct {
	Matches []struct {
		Vulnerability struct {
			ID, Severity string
			Fix          struct{ Versions []string }
		}
		RelatedVulnerabilities []struct{ ID string }
		Artifact               struct{ Name, Version string }
	}
	Descriptor struct {
		Name, Version string
		DB            struct {
			Status struct{ Built time.Time }
			Built  time.Time // before database schema 6
		}
	}
}

// scanWithGrype asks for two formats in one run, because Grype's JSON omits the packages without
// findings, and its CycloneDX omits the fixed versions.
func scanWithGrype(ctx context.Context, r *run) (*scan.Report, error) {
	const findingsFile, packagesFile = "findings.json", "packages.json"
	if err := r.exec(ctx, "oci-dir:"+r.image, "-o", "json="+r.file(findingsFile), "-o", "cyclonedx-json="+r.file(packagesFile)); err != nil {
		return nil, err
	}
	var out grypeOutput
	if err := r.decode(findingsFile, &out); err != nil {
		return nil, err
	}
	if out.Matches == nil || out.Descriptor.Name == "" {
		return nil, fmt.Errorf("%w: it is not in Grype's JSON format", errOutput)
	}
	report := &scan.Report{
		Scanner: "grype " + out.Descriptor.Version, Database: cmp.Or(out.Descriptor.DB.Status.Built, out.Descriptor.DB.Built), Findings: []scan.Finding{},
	}
	for _, m := range out.Matches {
		var related []string
		for _, v := range m.RelatedVulnerabilities {
			related = append(related, v.ID)
		}
		f := newFinding(m.Vulnerability.ID, related, m.Vulnerability.Severity)
		f.Package = m.Artifact.Name
		f.Version = m.Artifact.Version
		f.Fix = strings.Join(m.Vulnerability.Fix.Versions, ", ")
		report.Findings = append(report.Findings, f)
	}
	var err error
	report.Packages, err = readPackages(r.file(packagesFile))
	return report, err
}

func readPackages(name string) ([]scan.Package, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errOutput, err)
	}
	defer file.Close()
	doc, err := sbom.Read(file)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the scanner's package list cannot be read, because %w", err)
	case doc.Format == "" || doc.Incomplete != "":
		return nil, fmt.Errorf("the scanner's package list cannot be read, because %s", cmp.Or(doc.Incomplete, "it is not CycloneDX"))
	}
	packages := []scan.Package{}
	for _, p := range doc.Packages {
		if p.Type != "" { // The operating system is also listed, but has no package URL.
			packages = append(packages, scan.Package{Name: p.Name, Version: p.Version, Type: p.Type})
		}
	}
	return packages, nil
}
