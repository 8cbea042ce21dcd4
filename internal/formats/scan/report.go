package scan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Report describes the result of a scan. Texts are truncated to 500 bytes.
//
// It is the result of a successful scan of one single-platform image.
type Report struct {
	// The scanner's name and version.
	Scanner  string    `json:"scanner" jsonschema:"minLength=1"`
	Database time.Time `json:"database,omitzero"`                    // when the scanner's database was built
	Packages []Package `json:"packages" jsonschema:"maxItems=50000"` // all packages, including those without findings
	Findings []Finding `json:"findings" jsonschema:"maxItems=50000"`
	// Absent if the scanner does not tell.
	System System `json:"system,omitzero"`
	// A fingerprint of the VEX documents that the scanner has applied.
	VEX        string `json:"vex,omitempty" jsonschema:"maxLength=100"`
	Suppressed int    `json:"suppressed,omitempty" jsonschema:"minimum=0,maximum=50000"` // the number of findings that those documents have removed
}

// Package describes a package that a scanner has recognized.
type Package struct {
	Name    string `json:"name" jsonschema:"minLength=1"`
	Version string `json:"version,omitempty"`
	Type    string `json:"type,omitempty"` // the type of its package URL, such as deb or npm
	// The source package from which a distribution has built it.
	//
	// For example, it is xz-utils for liblzma5. Advisories of distributions name source packages.
	SourcePackage string `json:"source_package,omitempty"`
	SourceVersion string `json:"source_version,omitempty"` // the version of the source package
}

// Clean returns the package with CleanText applied to each field. It omits a source package that is
// the package itself.
func (p Package) Clean() Package {
	for _, field := range []*string{&p.Name, &p.Version, &p.Type, &p.SourcePackage, &p.SourceVersion} {
		*field = CleanText(*field)
	}
	if p.SourceVersion == p.Version {
		p.SourceVersion = ""
	}
	if p.SourcePackage == p.Name && p.SourceVersion == "" {
		p.SourcePackage = ""
	}
	return p
}

// Finding describes a Finding as a scanner sends it.
//
// It is a vulnerability in one version of one package.
type Finding struct {
	ID string `json:"id" jsonschema:"minLength=1,maxLength=100"` // the vulnerability's CVE if it has exactly one, or else the advisory's name
	// Aliases are the other names of the vulnerability, such as GHSA-jfh8-c2jp-5v3q.
	Aliases  []string `json:"aliases,omitempty" jsonschema:"minLength=1,maxLength=100,maxItems=1000"`
	Severity Severity `json:"severity" jsonschema:"enum=critical,enum=high,enum=medium,enum=low,enum=unknown"`
	Package  string   `json:"package" jsonschema:"minLength=1"`
	Version  string   `json:"version,omitempty"`
	Fix      string   `json:"fix,omitempty"` // the versions that fix the vulnerability
}

// Names returns the ID and the aliases.
func (f *Finding) Names() []string { return append([]string{f.ID}, f.Aliases...) }

// These are the limits of a report.
const (
	// MaxBytes limits the size of a report in JSON.
	MaxBytes    = 32 << 20
	MaxPackages = 50_000
	MaxFindings = 50_000
	// maxAliases limits the number of aliases of one finding. It is generous, because one advisory
	// for a kernel can cover hundreds of CVEs.
	maxAliases = 1000
	maxName    = 100 // the maximum length of a vulnerability's name, in bytes
	maxText    = 500 // the maximum length of any other text in a report, in bytes
)

// ErrInvalid is wrapped by the errors for a report that is incomplete or exceeds a limit.
var ErrInvalid = errors.New("invalid scan report")

// Normalize sorts the packages by name and the findings by descending severity, removes duplicates,
// and applies CleanText to all text. If an entry is invalid or there are too many, it fails with
// ErrInvalid. It does not drop such entries, because a shortened report would hide findings.
func (r *Report) Normalize() error {
	r.Scanner = CleanText(r.Scanner)
	if r.Scanner == "" {
		return fmt.Errorf("%w: it does not name the scanner", ErrInvalid)
	}
	if len(r.VEX) > maxName || r.VEX != CleanText(r.VEX) {
		return fmt.Errorf("%w: the fingerprint of its VEX documents is not a text of at most %d bytes", ErrInvalid, maxName)
	}
	if r.Suppressed < 0 || r.Suppressed > MaxFindings {
		return fmt.Errorf("%w: the number of suppressed findings is not between 0 and %d", ErrInvalid, MaxFindings)
	}
	if err := r.System.normalize(); err != nil {
		return err
	}
	for i := range r.Packages {
		p := &r.Packages[i]
		*p = p.Clean()
		if p.Name == "" {
			return fmt.Errorf("%w: a package has no name", ErrInvalid)
		}
	}
	for i := range r.Findings {
		if err := r.Findings[i].normalize(); err != nil {
			return fmt.Errorf("%w: %w", ErrInvalid, err)
		}
	}
	slices.SortFunc(r.Packages, func(a, b Package) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Version, b.Version), strings.Compare(a.Type, b.Type))
	})
	r.Packages, r.Findings = slices.Compact(r.Packages), mergeFindings(r.Findings)
	if len(r.Packages) > MaxPackages || len(r.Findings) > MaxFindings {
		return fmt.Errorf("%w: it has %d packages and %d findings, but the limits are %d and %d",
			ErrInvalid, len(r.Packages), len(r.Findings), MaxPackages, MaxFindings)
	}
	return nil
}

func (f *Finding) normalize() error {
	for _, name := range f.Names() {
		if name == "" || len(name) > maxName || strings.ContainsFunc(name, func(c rune) bool { return c <= ' ' || c > '~' }) {
			return fmt.Errorf("the name of the vulnerability %.40q is not 1 to %d ASCII characters without spaces", name, maxName)
		}
	}
	if len(f.Aliases) > maxAliases {
		return fmt.Errorf("%s has more than %d aliases", f.ID, maxAliases)
	}
	f.Package = CleanText(f.Package)
	f.Version = CleanText(f.Version)
	f.Fix = CleanText(f.Fix)
	if f.Package == "" {
		return fmt.Errorf("the finding %s does not name its package", f.ID)
	}
	return nil
}

// mergeFindings merges the findings that have the same vulnerability ID, package, and version. Such
// duplicates exist because scanners report one finding for each file and each advisory. A merged
// finding gets the highest severity among its duplicates.
func mergeFindings(findings []Finding) []Finding {
	byIdentity := func(a, b Finding) int {
		return cmp.Or(strings.Compare(a.ID, b.ID), strings.Compare(a.Package, b.Package), strings.Compare(a.Version, b.Version))
	}
	slices.SortStableFunc(findings, byIdentity)
	merged := findings[:0]
	for _, f := range findings {
		if len(merged) == 0 || byIdentity(merged[len(merged)-1], f) != 0 {
			f.Aliases = slices.Clone(f.Aliases)
			merged = append(merged, f)
			continue
		}
		last := &merged[len(merged)-1]
		last.Severity = max(last.Severity, f.Severity)
		last.Fix = cmp.Or(last.Fix, f.Fix)
		last.Aliases = append(last.Aliases, f.Aliases...)
	}
	for i := range merged {
		f := &merged[i]
		slices.Sort(f.Aliases)
		f.Aliases = slices.DeleteFunc(slices.Compact(f.Aliases), func(alias string) bool { return alias == f.ID })
		if len(f.Aliases) == 0 {
			f.Aliases = nil
		}
	}
	slices.SortStableFunc(merged, func(a, b Finding) int { return cmp.Compare(b.Severity, a.Severity) })
	return merged
}

// CleanText returns text as one line of valid UTF-8 without control characters. A text of more than
// 500 bytes is truncated, and ends in an ellipsis.
func CleanText(text string) string {
	text = strings.TrimSpace(strings.Map(func(c rune) rune {
		if unicode.IsControl(c) || unicode.Is(unicode.Bidi_Control, c) {
			return ' '
		}
		return c
	}, text))
	if len(text) > maxText {
		return strings.ToValidUTF8(text[:maxText-len("…")], "") + "…"
	}
	return text
}

// Count returns the number of findings at each level, and the number of those that have a fix.
func Count(findings []Finding) (all, fixable Counts) {
	for i := range findings {
		f := &findings[i]
		*all.level(f.Severity)++
		if f.Fix != "" {
			*fixable.level(f.Severity)++
		}
	}
	return all, fixable
}

// Subtract returns the findings that do not also appear in the slice "others". Two findings count
// as the same if they are for the same package, and have a vulnerability ID or alias in common. The
// package's version is ignored, so an upgrade to a version that is still vulnerable neither adds
// nor fixes a finding.
func Subtract(findings, others []Finding) []Finding {
	type key struct{ vulnerability, pkg string }
	known := make(map[key]bool)
	for i := range others {
		for _, name := range others[i].Names() {
			known[key{name, others[i].Package}] = true
		}
	}
	rest := []Finding{}
	for _, f := range findings {
		if !slices.ContainsFunc(f.Names(), func(name string) bool { return known[key{name, f.Package}] }) {
			rest = append(rest, f)
		}
	}
	return rest
}

// Upload is the request with which a scanner stores the outcome of a scan. Exactly one of its
// fields is set.
type Upload struct {
	Report  *Report `json:"report,omitempty"`
	Failure string  `json:"failure,omitempty"` // why the scan failed
}
