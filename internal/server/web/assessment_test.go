package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// run reports the images of an environment.
func (s *site) run(environment string, references ...string) {
	report := running.Report{Environment: environment}
	for _, reference := range references {
		repository, tag, d := inspect.SplitReference(reference)
		report.Images = append(report.Images, running.Image{Repository: repository, Reference: cmp.Or(tag, string(d))})
	}
	require.NoError(s.t, running.Replace(s.t.Context(), s.images, report))
}

func (s *site) storeFindings(repository string, d digest.Digest, findings ...scan.Finding) {
	report := &scan.Report{Scanner: "grype 0.110.0", Packages: []scan.Package{{Name: "zlib", Version: "1.3"}}, Findings: slices.Clone(findings)}
	_, err := s.handler.opt.Scans.Put(s.t.Context(), repository, d, report)
	require.NoError(s.t, err)
}

// withRules returns an option that adds pull rules, and trusts a signer under the name "release".
func withRules(t *testing.T, signer *signaturetest.Signer, rules ...policy.PullRule) func(*Options) {
	trust, err := signature.New([]signature.Source{{Name: "release", File: signer.KeyFile}})
	require.NoError(t, err)
	return func(o *Options) {
		o.PullRules = pullrules.New(o.Images.(*images.Store), pullrules.Options{})
		o.PullRules.Configure(&policy.Rules{Pull: rules}, trust)
		o.Trust = o.PullRules.Trust
	}
}

var (
	log4shell = scan.Finding{ID: "CVE-2021-44228", Aliases: []string{"GHSA-jfh8-c2jp-5v3q"}, Severity: scan.Critical, Package: "log4j-core", Version: "2.14.1", Fix: "2.15.0"}
	lodash    = scan.Finding{ID: "CVE-2019-10744", Severity: scan.Critical, Package: "lodash", Version: "4.17.4", Fix: "4.17.12"}
	axios     = scan.Finding{ID: "CVE-2025-27152", Severity: scan.High, Package: "axios", Version: "1.5.0", Fix: "1.8.2"}
	unfixed   = scan.Finding{ID: "CVE-2024-29415", Severity: scan.High, Package: "ip", Version: "2.0.0"}

	exceptionsEnd = time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 2, 0)
)

// newGuardedSite returns a site whose images are signed, scanned, refused, tolerated, and running.
func newGuardedSite(t *testing.T) *site {
	signer := signaturetest.NewSigner(t)
	rules := []policy.PullRule{{
		Name: "production", Repositories: policy.Patterns{"prod/**"}, Signers: []string{"release"}, Severity: scan.Critical, Enforce: true,
		Exceptions: []policy.Exception{
			{ID: "ghsa-jfh8-c2jp-5v3q", Repositories: policy.Patterns{"prod/tolerated"}, Until: exceptionsEnd},
			{ID: lodash.ID, Until: time.Now().Add(-time.Hour)},
			{Until: exceptionsEnd}, // for an image that is pushed below
		},
	}}
	s := newSite(t, withRules(t, signer, rules...))
	push := func(repository, tag string, findings ...scan.Finding) v1.Descriptor {
		var platforms []v1.Descriptor
		for _, platform := range []v1.Platform{amd64, arm64} {
			platforms = append(platforms, s.image(repository, "ci", platform, []string{"RUN"}, [][]byte{[]byte(repository + tag)}))
		}
		s.storeFindings(repository, platforms[0].Digest)
		s.storeFindings(repository, platforms[1].Digest, findings...)
		index := s.put(repository, registrytest.IndexOf(platforms...), "ci", tag)
		s.refer(repository, index, bundleType, string(signer.Bundle(index)))
		s.images.Pulled(repository, index.Digest)
		return index
	}
	push("prod/refused", "1", unfixed)
	byDigest := push("prod/refused", "2", log4shell, axios)
	push("prod/tolerated", "1", log4shell)
	rules[0].Exceptions[2].ID = string(push("prod/excepted", "1", lodash).Digest)
	push("dev/app", "1", lodash, log4shell)
	s.image("dev/unscanned", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("new")}, "1")
	s.run("production", "prod/refused:1", "prod/tolerated:1", "dev/unscanned:1")
	s.run("staging", "prod/refused@"+string(byDigest.Digest))
	return s
}

func TestPagesAgreeAboutAnImage(t *testing.T) {
	s := newGuardedSite(t)
	var home Repositories
	var refusals Refusals
	s.view("/ui/", &home)
	s.view("/ui/refusals", &refusals)
	summaries := make(map[string]string)
	for _, row := range home.Repositories {
		var tags RepositoryPage
		var image Image
		var found SearchPage
		name := row.Name + ":" + row.Newest
		s.view("/ui/repository/"+row.Name, &tags)
		s.view("/ui/image/"+name, &image)
		s.view("/ui/search?q="+name, &found)
		want := row.Assessment
		require.Equal(t, *want, tags.Images[0].Assessment, name)
		require.Equal(t, want, image.Assessment, name)
		require.Equal(t, want, found.Hits[0].Assessment, name)
		if want.IsRefused() {
			require.Len(t, refusals.Images, 1)
			require.Equal(t, want.Violations, refusals.Images[0].Violations)
			require.Equal(t, want.Environments, refusals.Images[0].Environments)
			require.Equal(t, "docker pull registry.example.com/prod/refused:1", tags.Command)
			require.Equal(t, []string{"production", "staging"}, row.Environments)
			s.view("/ui/search?q="+axios.ID, &found)
			require.Equal(t, want, found.Hits[0].Assessment, "a platform is shown under the tag of its index")
		}
		summaries[name] = fmt.Sprintf("%v %s %d %q %v", want.Verified, want.Scan.State, want.Scan.Findings.Critical, want.Verdict, want.Environments)
	}
	require.Equal(t, map[string]string{
		"prod/refused:2":   `true findings 1 "refused" [staging]`,
		"prod/tolerated:1": `true findings 1 "accepted" [production]`,
		"prod/excepted:1":  `true findings 1 "accepted" []`,
		"dev/app:1":        `true findings 2 "" []`,
		"dev/unscanned:1":  `false not_scanned 0 "" [production]`,
	}, summaries)

	for path, wants := range map[string][]string{
		"":                          {">refused<", ">signed<", "1 critical", "</span>staging", `href="/ui/vulnerabilities"`},
		"repository/prod/refused":   {">refused<", "</span>staging", "must be signed by release"},
		"repository/prod/tolerated": {"ghsa-jfh8-c2jp-5v3q is tolerated until"},
		"image/prod/tolerated:1":    {"Accepted</b> under the rule “production”", "with release (", "</span>production"},
		"image/prod/excepted:1":     {"This image has an exception"},
		"search?q=critical":         {">refused<", "4 images for", `href="/ui/image/prod/refused:2?platform=sha256:`},
		"refusals":                  {">refused<", "in arm64", "https://nvd.nist.gov/vuln/detail/CVE-2021-44228"},
		"vulnerabilities":           {"covers 10 of 11 images", "1 of 7 running images", "in prod/tolerated."},
	} {
		status, html := s.get("/ui/" + path)
		require.Equal(t, http.StatusOK, status, s.log.String())
		for _, want := range wants {
			require.Contains(t, html, want, path)
		}
	}
}

func TestFindingsShowTheirExceptions(t *testing.T) {
	s := newGuardedSite(t)
	tolerated := []pullrules.Exception{{Rule: "production", Until: exceptionsEnd}}
	for name, want := range map[string][]pullrules.Exception{"prod/tolerated:1": tolerated, "prod/excepted:1": tolerated, "prod/refused:2": nil, "dev/app:1": nil} {
		var image Image
		var all FindingsPage
		s.view("/ui/image/"+name+"?platform=linux/arm64", &image)
		s.view("/ui/findings/"+name+"?platform=linux/arm64", &all)
		require.Equal(t, all.Findings, image.Findings)
		require.Equal(t, want, all.Findings[0].Exceptions, name)
	}
}

func TestAdvisoryURL(t *testing.T) {
	require.Equal(t, "https://github.com/advisories/GHSA-jfh8-c2jp-5v3q", advisoryURL("TEMP-1", "GHSA-jfh8-c2jp-5v3q"))
	require.Equal(t, "https://osv.dev/vulnerability/GO-2024-2687", advisoryURL("GO-2024-2687"))
	require.Empty(t, advisoryURL("CVE-1-1/../x", "https://example.com/CVE-1-1"))
}

func TestOverviewOfVulnerabilities(t *testing.T) {
	s := newGuardedSite(t)
	rows := func(query string) (page VulnerabilitiesPage, list []string) {
		s.view("/ui/vulnerabilities"+query, &page)
		for _, v := range page.Vulnerabilities {
			list = append(list, fmt.Sprint(v.ID, " ", v.Images, v.Running, v.Environments, v.Repositories))
		}
		return page, list
	}
	page, list := rows("")
	require.Equal(t, []string{
		"CVE-2021-44228 3 2 [production staging] [dev/app prod/refused prod/tolerated]",
		"CVE-2025-27152 1 1 [staging] [prod/refused]",
		"CVE-2024-29415 1 1 [production] [prod/refused]",
		"CVE-2019-10744 2 0 [] [dev/app prod/excepted]",
	}, list)
	require.Equal(t, []VulnerabilityException{{pullrules.Exception{Rule: "production", Until: exceptionsEnd}, []string{"prod/tolerated"}}}, page.Vulnerabilities[0].Exceptions)
	require.Empty(t, page.Vulnerabilities[3].Exceptions, "the exception has ended")
	page, list = rows("?severity=high")
	require.Len(t, list, 2)
	require.Equal(t, scan.Counts{Critical: 2, High: 2}, page.Counts)

	// Two packages with one vulnerability count as one image, and a hidden image adds nothing.
	api := log4shell
	api.Package = "log4j-api"
	api.Fix = ""
	s.storeFindings("secret/app", s.image("secret/app", "ci", amd64, nil, nil, "1").Digest, api, log4shell)
	page, _ = rows("")
	require.Equal(t, 4, page.Vulnerabilities[0].Images)
	require.Equal(t, []search.Fix{{Package: "log4j-core", Fix: "2.15.0"}, {Package: "log4j-api"}}, page.Vulnerabilities[0].Fixes)
	s.people.viewer.May = func(_, repository string) bool { return repository == "dev/app" }
	page, list = rows("")
	require.Equal(t, []string{"CVE-2019-10744 1 0 [] [dev/app]", "CVE-2021-44228 1 0 [] [dev/app]"}, list)
	require.Equal(t, 2, page.Coverage.Images)
	require.Zero(t, page.Running)
	_, body := s.get("/ui/vulnerabilities", "Accept", "application/json")
	require.NotRegexp(t, "prod|staging|secret|log4j-api", body)
}

// watchedImages counts the reads of tags, and can make them fail.
type watchedImages struct {
	Images
	tags   atomic.Int64
	broken string // the repository whose tags cannot be read
}

func (w *watchedImages) Tag(ctx context.Context, repository, tag string) (images.Tag, error) {
	w.tags.Add(1)
	if repository == w.broken {
		return images.Tag{}, fmt.Errorf("the record of %s is damaged", tag)
	}
	return w.Images.Tag(ctx, repository, tag)
}

func TestUnreadableRunningImageDoesNotBreakTheRepositoryList(t *testing.T) {
	s := newSite(t)
	s.image("app", "ci", amd64, nil, nil, "1")
	groups := kvtest.NewMem(1)
	failing := imagestest.NewStore(t, groups, db.Options{})
	report := running.Report{Environment: "production", Images: []running.Image{{Repository: "app", Reference: "1"}}}
	require.NoError(t, running.Replace(t.Context(), failing, report))
	list, err := running.Read(t.Context(), failing)
	require.NoError(t, err)
	groups.SetDown(1, true)
	s.handler.opt.ReadRunning = func(context.Context) (*running.List, error) { return list, nil }

	var home Repositories
	s.view("/ui/", &home)
	require.Equal(t, []string{"production"}, home.Repositories[0].Environments)
	require.Len(t, home.Notices, 1)
}

func TestListsAssessImagesOnlyIfNeeded(t *testing.T) {
	watched := &watchedImages{broken: "damaged"}
	s := newSite(t, func(o *Options) { watched.Images, o.Images = o.Images, watched })
	s.image("app", "ci", amd64, nil, nil, "1")
	s.image("damaged", "ci", amd64, nil, nil, "1")
	var home Repositories
	s.view("/ui/", &home)
	s.view("/ui/search?q=1", new(SearchPage))
	require.Zero(t, watched.tags.Load())

	s.run("production", "app:1")
	s.view("/ui/?sort=name", &home)
	require.Equal(t, []string{"production"}, home.Repositories[0].Assessment.Environments)
	require.Nil(t, home.Repositories[1].Assessment)
	require.Len(t, home.Notices, 1)
}
