package web

import (
	"regexp"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// VulnerabilitiesPage describes a page of the vulnerabilities in the repositories that the user may
// pull. Those of running images come first. Each part is sorted by severity, and then by whether a
// fix exists and by the number of images.
type VulnerabilitiesPage struct {
	Severity string `json:"severity,omitempty"` // the only severity in the list, or "" for all
	// The number of vulnerabilities at each level, regardless of the parameter severity.
	Counts          scan.Counts     `json:"counts"`
	Total           int             `json:"total"` // the number of vulnerabilities on all pages
	Vulnerabilities []Vulnerability `json:"vulnerabilities"`
	// Says if the counts of running images are 0 only because the caller has no login.
	Notices display.Notices `json:"notices,omitempty"`
	search.Overview
	Paging
}

// Levels returns the severities that have vulnerabilities, the highest first.
func (p *VulnerabilitiesPage) Levels() []scan.Severity {
	all := []scan.Severity{scan.Critical, scan.High, scan.Medium, scan.Low, scan.Unknown}
	return slices.DeleteFunc(all, func(s scan.Severity) bool { return p.Counts.At(s) == 0 })
}

// Vulnerability describes the findings with one ID and one severity. An ID appears more than once
// if scans rate it differently.
type Vulnerability struct {
	search.Vulnerability
	Advisory string `json:"advisory,omitempty"` // the URL of a public description
	// The number of all affected repositories, whereas their list is limited.
	RepositoryCount int `json:"repository_count"`
	// Exceptions for whole images are not listed.
	Exceptions []VulnerabilityException `json:"exceptions,omitempty"`
}

// VulnerabilityException describes a current exception of a pull rule, with the affected
// repositories that it covers.
type VulnerabilityException struct {
	pullrules.Exception
	Repositories []string `json:"repositories"`
}

// maxRepositoriesPerRow limits how many affected repositories are listed for one vulnerability.
const maxRepositoriesPerRow = 10

func (h *Handler) vulnerabilities(r *route.Request) (*route.Page, error) {
	v := &VulnerabilitiesPage{Severity: r.Choice("severity", "", "critical", "high", "medium", "low", "unknown"), Vulnerabilities: []Vulnerability{}}
	a, err := h.newAssessor(r.Context(), r.Viewer)
	if err != nil {
		return nil, err
	}
	a.noteHiddenRunning(&v.Notices)
	overview, err := h.opt.Search.Overview(searchContext(r), r.Viewer.MayPull, a.running)
	if err != nil {
		return nil, err
	}
	effective, err := h.effectiveRules(r.Context())
	if err != nil {
		return nil, err
	}
	v.Overview = *overview
	rows := r.Rows(pageSize, largePage)
	from := r.PageIndex() * rows
	for _, found := range overview.List {
		v.Counts.Add(found.Severity)
		if v.Severity != "" && found.Severity.String() != v.Severity {
			continue
		}
		if v.Total >= from && v.Total < from+rows {
			v.Vulnerabilities = append(v.Vulnerabilities, describeVulnerability(found, effective))
		}
		v.Total++
	}
	v.Paging = pages(r.URL.Query(), from, v.Total, rows)
	unfinished := v.Coverage.PendingRepositories > 0 && !r.WantsFullResult()
	return &route.Page{Title: "Vulnerabilities", Section: "vulnerabilities", Template: "vulnerabilities.html", View: v, Unfinished: unfinished}, nil
}

func describeVulnerability(found *search.Vulnerability, rules *pullrules.Effective) Vulnerability {
	names := append([]string{found.ID}, found.Aliases...)
	v := Vulnerability{Vulnerability: *found, Advisory: advisoryURL(names...), RepositoryCount: len(found.Repositories)}
	v.Repositories = found.Repositories[:min(v.RepositoryCount, maxRepositoriesPerRow)]
	for _, repository := range found.Repositories {
		for _, e := range rules.VulnerabilityExceptions(repository, names) {
			i := slices.IndexFunc(v.Exceptions, func(other VulnerabilityException) bool { return other.Exception == e })
			if i < 0 {
				i = len(v.Exceptions)
				v.Exceptions = append(v.Exceptions, VulnerabilityException{Exception: e})
			}
			v.Exceptions[i].Repositories = append(v.Exceptions[i].Repositories, repository)
		}
	}
	return v
}

// advisorySites lists the public vulnerability databases, each with a pattern for the IDs that it
// describes and the URL prefix for an ID.
var advisorySites = []struct {
	names  *regexp.Regexp
	prefix string
}{
	{regexp.MustCompile(`^CVE-\d+-\d+$`), "https://nvd.nist.gov/vuln/detail/"},
	{regexp.MustCompile(`^GHSA(-\w+)+$`), "https://github.com/advisories/"},
	{regexp.MustCompile(`^(GO|PYSEC|RUSTSEC|OSV|MAL|DSA|DLA|USN|RHSA|ALSA|RLSA|SUSE-SU)-[\d:-]+$`), "https://osv.dev/vulnerability/"},
}

// advisoryURL returns the URL of a public description of the vulnerability with the given IDs, or
// "" if no known database matches. The URL is built from the IDs instead of being taken from the
// scan report, so that a scanner cannot place arbitrary links on the pages.
func advisoryURL(names ...string) string {
	for _, name := range names {
		for _, site := range advisorySites {
			if site.names.MatchString(name) {
				return site.prefix + name
			}
		}
	}
	return ""
}
