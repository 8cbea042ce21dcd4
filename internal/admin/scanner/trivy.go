package scanner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// trivyOutput is the part of Trivy's JSON format that a report needs.
type trivyOutput struct {
	SchemaVersion int
	Metadata      struct {
		OS struct {
			Family, Name string
			EOSL         bool // the system is past its end of service life
		}
	}
	Results []struct {
		Class           string
		Packages        []trivyPackage
		Vulnerabilities []trivyVulnerability
		// ExperimentalModifiedFindings lists what VEX statements and ignore rules have suppressed.
		ExperimentalModifiedFindings []struct {
			Status  string // "ignored" for an ignore rule
			Finding trivyVulnerability
		}
	}
}

// system describes the image's system. Trivy's output shows only that it has not checked the
// system's packages, which the operator's settings can cause too, so the reason comes from its log.
func (out *trivyOutput) system(ctx context.Context, r *run) scan.System {
	detected := out.Metadata.OS
	system := scan.System{Name: systemName(detected.Family, detected.Name), Support: scan.NoWarning}
	// The family "none" stands for system packages without a system that Trivy knows.
	if detected.Family == "" || detected.Family == "none" {
		system.Name = readSystemName(ctx, r.image)
	}
	isChecked := false
	for _, result := range out.Results {
		isChecked = isChecked || result.Class == "os-pkgs"
	}
	switch {
	case detected.EOSL:
		system.Support = scan.Ended
	case isChecked, detected.Family == "":
	case bytes.Contains(r.log, []byte("Unsupported os")):
		system.Support = scan.Unsupported
	default:
		system.Support = scan.Unchecked
	}
	return system
}

type trivyVulnerability struct {
	VulnerabilityID, Severity               string
	VendorIDs                               []string
	PkgName, InstalledVersion, FixedVersion string
}

func (v *trivyVulnerability) convert() scan.Finding {
	f := newFinding(v.VulnerabilityID, v.VendorIDs, v.Severity)
	f.Package = v.PkgName
	f.Version = v.InstalledVersion
	f.Fix = v.FixedVersion
	return f
}

type trivyPackage struct {
	Name, Version, Release          string
	Epoch                           int
	SrcName, SrcVersion, SrcRelease string
	SrcEpoch                        int
	Identifier                      struct{ PURL string }
}

// convert returns the package as a scan.Package.
func (p *trivyPackage) convert() scan.Package {
	converted := scan.Package{
		Name: p.Name, Version: joinVersion(p.Epoch, p.Version, p.Release),
		SourcePackage: p.SrcName, SourceVersion: joinVersion(p.SrcEpoch, p.SrcVersion, p.SrcRelease),
	}
	converted.Type, _, _ = strings.Cut(strings.TrimPrefix(p.Identifier.PURL, "pkg:"), "/")
	return converted
}

// joinVersion joins the parts that Trivy lists separately for Debian and RPM packages.
func joinVersion(epoch int, version, release string) string {
	if release != "" {
		version += "-" + release
	}
	if epoch != 0 {
		version = strconv.Itoa(epoch) + ":" + version
	}
	return version
}

// scanWithTrivy runs Trivy a second time if its findings reveal the CVEs of an advisory that a VEX
// statement names.
func scanWithTrivy(ctx context.Context, r *run) (_ *scan.Report, suppressed []scan.Finding, _ error) {
	known := make(advisories)
	for _, s := range r.history {
		known.add(s.Vulnerability.names())
	}
	statements, err := r.history.encode(known)
	if err != nil {
		return nil, nil, err
	}
	report, suppressed, err := runTrivy(ctx, r, statements)
	if err != nil {
		return nil, nil, err
	}
	for _, f := range slices.Concat(report.Findings, suppressed) {
		known.add(f.Aliases)
	}
	resolved, err := r.history.encode(known)
	if err != nil {
		return report, suppressed, err
	}
	if slices.Equal(resolved, statements) {
		return report, suppressed, nil
	}
	return runTrivy(ctx, r, resolved)
}

func runTrivy(ctx context.Context, r *run, statements []byte) (_ *scan.Report, suppressed []scan.Finding, _ error) {
	const resultFile = "result.json"
	// Use Trivy's in-memory cache. Its disk cache is keyed by the layer digests that an image's
	// configuration claims, so an image with false digests could affect the results of another
	// image.
	//
	// The long --timeout disables Trivy's default limit of five minutes, because the deadline of
	// ctx limits the scan instead.
	args := []string{"image", "--input", r.image, "--scanners", "vuln", "--list-all-pkgs", "--cache-backend", "memory", "--timeout", "24h",
		"--exit-code", "0", "--quiet=false", "--format", "json", "--output", r.file(resultFile)}
	vex, err := trivyVEXArguments(r, statements)
	if err != nil {
		return nil, nil, err
	}
	if len(vex) > 0 {
		args = slices.Concat(args, vex, []string{"--show-suppressed"})
	}
	if r.cache != "" {
		args = slices.Insert(args, 3, "--cache-dir", r.cache)
	}
	if err := r.exec(ctx, args...); err != nil {
		return nil, nil, explainTrivy(err)
	}
	var out trivyOutput
	if err := r.decode(resultFile, &out); err != nil {
		return nil, nil, err
	}
	if out.SchemaVersion != 2 {
		return nil, nil, fmt.Errorf("%w: it is not in version 2 of Trivy's JSON format", errOutput)
	}
	system := out.system(ctx, r)
	// Run "trivy version" to get the date of the vulnerability database, which the scan result
	// lacks.
	var version struct {
		Version         string
		VulnerabilityDB struct{ UpdatedAt time.Time }
	}
	if err := r.exec(ctx, "version", "--format", "json"); err != nil {
		return nil, nil, err
	}
	if err := r.decode(stdoutFile, &version); err != nil {
		return nil, nil, err
	}
	report := &scan.Report{Scanner: "trivy " + version.Version, Database: version.VulnerabilityDB.UpdatedAt, Packages: []scan.Package{}, Findings: []scan.Finding{}}
	report.System = system
	for _, result := range out.Results {
		for _, p := range result.Packages {
			if p.Name != "" { // Trivy lists the main module of some Go programs without a name.
				report.Packages = append(report.Packages, p.convert())
			}
		}
		for _, v := range result.Vulnerabilities {
			report.Findings = append(report.Findings, v.convert())
		}
		for _, m := range result.ExperimentalModifiedFindings {
			if suppresses(m.Status) {
				suppressed = append(suppressed, m.Finding.convert())
			}
		}
	}
	return report, suppressed, nil
}

// includeJava overrides the settings with which Trivy would ignore the probe's JAR file. Trivy
// takes an empty variable for an unset one, so the patterns name a file that the probe lacks.
var includeJava = []string{"TRIVY_PKG_TYPES=library", "TRIVY_PKG_RELATIONSHIPS=", "TRIVY_SKIP_DIRS=/none", "TRIVY_SKIP_FILES=/none"}

// noJavaError is Trivy's failure on a JAR file if it has no Java database, or cannot download one.
type noJavaError struct{ cause string }

func (*noJavaError) Error() string {
	return "the image has JAR files, but Trivy's Java database is missing or incomplete; install it in java-db, or let Trivy download it"
}

func lacksJava(err error) bool { return errors.As(err, new(*noJavaError)) }

func explainTrivy(err error) error {
	if _, cause, found := strings.Cut(err.Error(), "initialize the Java DB: "); found {
		return &noJavaError{cause}
	}
	return err
}

// trivyVEXArguments writes all OpenVEX statements to one file, because Trivy ignores a retraction
// in another file.
func trivyVEXArguments(r *run, statements []byte) ([]string, error) {
	if len(r.history) == 0 {
		return r.otherVEX, nil
	}
	path := filepath.Join(r.temp, "openvex.json")
	return append([]string{"--vex", path}, r.otherVEX...), os.WriteFile(path, statements, 0o600)
}
