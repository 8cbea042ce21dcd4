package web

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// boundedLists names the lists that a template may show without the function few. Either the
// handler limits the list and says so, or only the configuration or the program can lengthen it.
var boundedLists = map[string][]string{
	"access.html":                 {".Warnings", ".Actions", ".DayChoices", ".Robots", ".Patterns", "$.Viewer.Groups"},
	"block.html":                  {".Problems", ".Concerns", ".Warnings"},
	"cache.html":                  {".Upstreams", ".Held", ".Withdrawn", ".", "."},
	"new_token.html":              {".Warnings"},
	"people.html":                 {".", "$groups", "$groups"}, // Only administrators add teams.
	"team.html":                   {".Rules", ".Repositories", ".", ".", ".Tabs", ".", ".Repositories", ".Actions"},
	"team_members.html":           {".Issuers", "."},
	"team_robots.html":            {".Robots", ".Warnings"},
	"team_activity.html":          {"."},
	"teams.html":                  {"."},
	"invited.html":                {".Warnings"},
	"audit.html":                  {".Audit"},
	"directory.html":              {".Rules", ".Grants", "."},
	"assessment.html":             {".", "."}, // rules and signers
	"compare.html":                {".Platforms", ".StepRuns", ".", "."},
	"compare_files.html":          {".", ".Changes", ".Aspects", ".Hidden"},
	"derived.html":                {".Images", ".Platforms"},
	"files.html":                  {".Entries", ".", ".", ".Platforms", ".View.FilterFields", ".Trail"},
	"copy.html":                   {".Suggestions", ".Images"},
	"copy_confirm.html":           {".Effects.Moves"},
	"copy_result.html":            {".Notes", ".Images"},
	"delete.html":                 {".Images", ".Images"},
	"deleted.html":                {".Images", ".Tags"}, // The tags are hidden fields, which a restore needs.
	"exceptions.html":             {".View.Remedies", ".Vulnerabilities"},
	"findings.html":               {".Platforms", ".", ".Exceptions"},
	"frame.html":                  {".Blocks", ".Menu", ".Menu", ".Tabs", ".", "$values", "."}, // also the fields of Undo, and the notices
	"free.html":                   {".Repositories"},
	"login.html":                  {".Providers"},
	"packages.html":               {".Platforms", ".Shown"},
	"refusals.html":               {".Images", ".Violations"},
	"repositories.html":           {".", ".Repositories"},
	"repository.html":             {".Rows", ".Tags", ".Pulls"},
	"search.html":                 {".Repositories", ".Hits"},
	"space.html":                  {".Parts", ".Parts", ".Teams", ".Namespaces", ".Repositories", ".Expiring"},
	"vulnerabilities.html":        {".Levels", ".Vulnerabilities", ".Exceptions"},
	"untagged.html":               {".Quotas", ".Images"},
	"pulledby.html":               {"."},
	"used.html":                   {"."},
	"waiting.html":                {".Images"},
	"team_immutable.html":         {".Rules"},
	"team_immutable_preview.html": {"."},
	"team_webhooks.html":          {".Webhooks", "."},
	"team_retention.html":         {".Rules", ".Editable"},
	"team_retention_preview.html": {".Warnings", ".Rules", "."},
	"image.html": {
		".Violations", ".Rules", ".Exceptions", ".Commands", "slice .Commands 1", ".Platforms", ".Signatures", ".PlatformSignatures",
		".Layers", ".Bases", ".Attached", ".Documents", ".History", ".Config", ".Annotations", ".Manifests",
	},
}

func TestEveryListInTheHTMLIsBounded(t *testing.T) {
	ranges := regexp.MustCompile(`\{\{-? *range (?:[^}]*:= )?([^}]*)`)
	excerpts := regexp.MustCompile(`(with|:=) few `)
	entries, err := files.ReadDir("templates")
	require.NoError(t, err)
	for _, e := range entries {
		if e.Name() == "cluster.html" || e.Name() == "status.html" {
			continue // These pages list machines and kinds of problems, which no client can add.
		}
		content, err := files.ReadFile("templates/" + e.Name())
		require.NoError(t, err)
		text := string(content)
		var lists []string
		for _, m := range ranges.FindAllStringSubmatch(text, -1) {
			lists = append(lists, m[1])
		}
		lists = slices.DeleteFunc(lists, func(list string) bool { return strings.HasSuffix(list, ".Items") })
		assert.ElementsMatch(t, boundedLists[e.Name()], lists, "%s: limit a new list with few, or add it to boundedLists", e.Name())
		assert.Len(t, excerpts.FindAllString(text, -1), strings.Count(text, `{{template "more"`), "%s must say how many more items each list has", e.Name())
	}
}

// pagesWithEnvironments are the pages of newGuardedSite that show where prod/refused:2 runs.
var pagesWithEnvironments = []string{
	"/ui/", "/ui/repository/prod/refused", "/ui/image/prod/refused:2", "/ui/search?q=refused:2", "/ui/vulnerabilities", "/ui/refusals",
	"/ui/delete?repository=prod/refused&tag=2", "/ui/used/prod/refused:2",
}

func TestHTMLShowsFewEnvironmentsAndJSONShowsAll(t *testing.T) {
	longtest.Skip(t)
	s := newGuardedSite(t)
	for i := range 200 {
		s.run(fmt.Sprintf("host-%03d", i), "prod/refused:2")
	}
	for _, path := range pagesWithEnvironments {
		_, html := s.get(path)
		assert.Contains(t, html, "host-000", path)
		assert.NotContains(t, html, "host-020", path)
		assert.Regexp(t, `and 1[89]\d more`, html, path)
		_, document := s.get(path, "Accept", "application/json")
		assert.Contains(t, document, "host-199", path)
	}
	_, html := s.get("/ui/running")
	assert.Contains(t, html, "host-199")
}

func TestVisitorsAreToldThatRunningImagesAreHidden(t *testing.T) {
	s := newGuardedSite(t)
	for _, name := range []string{"", "alice"} {
		s.people.viewer = access.Viewer{Name: name, Users: true, May: func(string, string) bool { return true }}
		for _, path := range []string{"/ui/vulnerabilities", "/ui/search?q=prod", "/ui/refusals"} {
			for _, format := range []string{"text/html", "application/json"} {
				_, body := s.get(path, "Accept", format)
				assert.Equal(t, name == "", strings.Contains(body, "that needs a login"), "%s as %s for %q", path, format, name)
			}
		}
	}
}

func TestVisitorsSeeNoEnvironments(t *testing.T) {
	s := newGuardedSite(t)
	s.run("billing-db", "prod/refused:2")
	s.people.viewer = access.Viewer{Users: true, May: func(string, string) bool { return true }}
	for _, path := range append(pagesWithEnvironments, "/ui/running") {
		for _, format := range []string{"text/html", "application/json"} {
			status, body := s.get(path, "Accept", format)
			assert.Equal(t, path != "/ui/running", status == http.StatusOK, path)
			assert.NotContains(t, body, "billing-db", path)
		}
	}
	_, html := s.get("/ui/delete?repository=prod/refused&tag=2")
	assert.Contains(t, html, "It runs in 2 environments")
}

func TestRepositoryRowDescribesTheRunningImage(t *testing.T) {
	s := newGuardedSite(t)
	old := s.image("prod/shop", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("old")}, "1")
	newest := s.image("prod/shop", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("new")}, "2")
	s.storeFindings("prod/shop", old.Digest, lodash)
	s.storeFindings("prod/shop", newest.Digest, scan.Finding{ID: "CVE-2020-1", Severity: scan.Medium, Package: "zlib"})
	s.run("shop", "prod/shop:1", "prod/shop:2", "prod/shop:typo")

	var home Repositories
	s.view("/ui/?q=shop", &home)
	want := &RunningSummary{Scan: &inspect.ScanStatus{State: inspect.ScanMissing, Findings: scan.Counts{Critical: 1, Medium: 1}}, Verdict: "refused", Unknown: 1}
	require.Equal(t, want, home.Repositories[0].Running)
	_, html := s.get("/ui/?q=shop")
	require.Regexp(t, `Runs in shop.*>refused<.*1 critical.*1 medium.*1 not checked`, html)
}

func TestPackagesOfAScanAreShownWithoutAnSBOM(t *testing.T) {
	s := newGuardedSite(t)
	var p Packages
	s.view("/ui/packages/dev/app:1?q=zlib", &p)
	require.Equal(t, "grype 0.110.0", p.Scanner)
	require.Len(t, p.Packages, 1)
	_, html := s.get("/ui/image/dev/app:1")
	require.Contains(t, html, "/ui/packages/dev/app:1")
	_, html = s.get("/ui/packages/dev/app:1")
	require.Contains(t, html, ">zlib<")
}

func TestPushedTextCannotReorderAPage(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"COPY \u202egpj.exe"}, [][]byte{[]byte("layer")}, "1")
	_, html := s.get("/ui/image/app:1")
	require.Contains(t, html, `COPY \u202egpj.exe`)
	require.NotContains(t, html, "\u202e")
	var image Image
	s.view("/ui/image/app:1", &image)
	require.Equal(t, "COPY \u202egpj.exe", image.Layers[0].Command)
}
