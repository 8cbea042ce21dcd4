package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/adminapi"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	vulnerableReport = `{"report": {"scanner": "grype 1", "database": "2026-12-01T00:00:00Z",
		"packages": [{"name": "log4j-core", "version": "2.14.1", "type": "maven"}, {"name": "<b>bold</b>"}],
		"findings": [
			{"id": "CVE-2021-44228", "aliases": ["GHSA-jfh8-c2jp-5v3q"], "severity": "critical", "package": "log4j-core", "version": "2.14.1", "fix": "2.15.0"},
			{"id": "<i>", "severity": "low", "package": "<b>bold</b>"}]}}`
	cleanReport = `{"report": {"scanner": "grype 1", "database": "2026-12-01T00:00:00Z", "packages": [{"name": "log4j-core", "version": "2.17.1"}], "findings": []}}`
	emptyReport = `{"report": {"scanner": "grype 1", "packages": [], "findings": []}}`
)

// upload sends the outcome of a scan in the repository "app".
func (s *site) upload(d digest.Digest, body string) (int, string) {
	w := registrytest.Record(s.handler, http.MethodPost, "/ui/scans/app@"+string(d), strings.NewReader(body), "Content-Type", "application/json")
	return w.Code, w.Body.String()
}

// scanned pushes an image to the repository "app", and uploads the outcomes of scans.
func (s *site) scanned(tag string, platform v1.Platform, outcomes ...string) v1.Descriptor {
	s.t.Helper()
	image := s.image("app", "ci", platform, []string{"RUN"}, [][]byte{[]byte(tag)}, tag)
	for _, body := range outcomes {
		status, response := s.upload(image.Digest, body)
		require.Equal(s.t, http.StatusOK, status, response)
	}
	return image
}

func TestPagesDistinguishTheStatesOfScans(t *testing.T) {
	s := newSite(t)
	unscanned := s.scanned("unscanned", arm64)
	for _, path := range []string{"repository/app", "image/app:unscanned", "compare?from=app:unscanned&to=app:unscanned"} {
		_, html := s.get("/ui/" + path)
		require.NotContains(t, html, "Vulnerabilities", "a registry without scans does not mention them")
	}
	vulnerable, clean := s.scanned("vulnerable", amd64, vulnerableReport), s.scanned("clean", arm64, cleanReport)
	s.scanned("empty", amd64, emptyReport)
	s.scanned("failed", amd64, vulnerableReport, `{"failure": "<script>out of memory"}`)
	withSystem := func(tag, support string) v1.Descriptor {
		return s.scanned(tag, amd64, strings.Replace(cleanReport, `"packages"`, `"system": {"name": "<i>`+tag+`", "support": "`+support+`"}, "packages"`, 1))
	}
	withSystem("kali", "no_warning")
	withSystem("stretch", "ended")
	fedora := withSystem("fedora", "unsupported")
	index := func(tag string, children ...v1.Descriptor) v1.Descriptor {
		return s.put("app", registrytest.IndexOf(children...), "ci", tag)
	}
	index("nested", clean, index("both", vulnerable, clean, s.attest("app", clean, nil)))
	index("half", vulnerable, unscanned)
	index("mixed", clean, fedora)

	var list RepositoryPage
	s.view("/ui/repository/app", &list)
	states := make(map[string]string)
	for _, line := range list.Images {
		states[line.Tag] = fmt.Sprint(line.Scan.State, " ", line.Scan.Findings.Critical)
	}
	require.Equal(t, map[string]string{
		"unscanned": "not_scanned 0", "vulnerable": "findings 1", "clean": "no_findings 0", "empty": "no_packages 0", "failed": "failed 1",
		"both": "findings 1", "half": "not_scanned 1", "nested": "not_scanned 0",
		"kali": "no_findings 0", "stretch": "no_findings 0", "fedora": "system_not_checked 0", "mixed": "system_not_checked 0",
	}, states)

	for path, want := range map[string]string{
		"repository/app":                            "partly scanned",
		"image/app:unscanned":                       "not scanned",
		"image/app:clean":                           "no findings",
		"vulnerabilities?wait=1":                    "not checked the system packages of 1 image",
		"image/app:kali":                            "no findings (&lt;i&gt;kali)",
		"image/app:stretch":                         "stretch gets no more fixes",
		"image/app:fedora":                          "fedora unsupported, not checked",
		"compare?from=app:vulnerable&to=app:fedora": "may only seem to be added or fixed",
		"image/app:empty":                           "no packages recognized",
		"image/app:failed":                          "&lt;script&gt;out of memory",
		"image/app:both":                            "CVE-2021-44228",
		"findings/app:both?platform=linux/arm64":    "no findings",
		"findings/app:failed?q=ghsa-jfh8":           "1 finding with",
		"search?q=bold":                             "&lt;b&gt;bold",
		"search":                                    "under any of its names",
		"compare?from=app:vulnerable&to=app:clean":  "<h3>Fixed</h3>",
		"compare?from=app:clean&to=app:vulnerable":  "<h3>Added</h3>",
		"compare?from=app:vulnerable&to=app:empty":  "Not compared: both images need a scan",
	} {
		html := s.expect(http.StatusOK, "/ui/"+path)
		require.Contains(t, html, want, path)
		require.NotRegexp(t, "<b>bold|<i>|<script>", html, path)
	}
}

func TestInvalidUploadsAreRefused(t *testing.T) {
	s := newSite(t)
	image := s.scanned("1", amd64)
	for body, want := range map[string]string{
		`{}`:                 "either",
		`{"failure": "a"} x`: "not a valid scan result",
		`{"report": {"scanner": "s", "packages": []}}`:                                                   "must have the lists",
		`{"report": {"scanner": "s", "packages": [], "findings": [], "finding": []}}`:                    "unknown field",
		`{"report": {"scanner": "s", "packages": [], "findings": [{"severity": "bad"}]}}`:                "invalid severity",
		`{"report": {"scanner": "s", "packages": [], "findings": [{"id": "CVE-1", "severity": "low"}]}}`: "does not name its package",
		`{"report": {"packages": [` + strings.Repeat("{},", adminapi.MaxUploadEntries) + `{}]}}`:         "too many entries",
		strings.Repeat(" ", scan.MaxBytes+1):                                                             "larger than 32 MiB",
	} {
		status, response := s.upload(image.Digest, body)
		require.Equal(t, http.StatusBadRequest, status, response)
		require.Contains(t, response, want)
	}
	status, _ := s.upload(s.refer("app", image, "application/spdx+json", "{}").Digest, cleanReport)
	require.Equal(t, http.StatusBadRequest, status)
	status, _ = s.upload(digest.FromString("missing"), cleanReport)
	require.Equal(t, http.StatusNotFound, status)
	var page FindingsPage
	s.view("/ui/findings/app:1", &page)
	require.Equal(t, inspect.ScanMissing, page.Scan.State)
}

func TestUploadMayExceedTheLimitOfOtherRequests(t *testing.T) {
	s := newSite(t)
	report := &scan.Report{Scanner: "s", Packages: []scan.Package{}}
	for i := range 2500 {
		report.Findings = append(report.Findings, scan.Finding{ID: fmt.Sprint("CVE-", i), Package: strings.Repeat("p", 450)})
	}
	body, err := json.Marshal(scan.Upload{Report: report})
	require.NoError(t, err)
	require.Greater(t, len(body), 1<<20)
	s.scanned("1", amd64, string(body))
	var page FindingsPage
	s.view("/ui/findings/app:1", &page)
	require.Len(t, page.Findings, 2500)
	_, html := s.get("/ui/image/app:1")
	require.Contains(t, html, "Show all 2,500 findings")
}
