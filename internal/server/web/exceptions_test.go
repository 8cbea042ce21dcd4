package web

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func TestExceptionOnThePageOfARefusedImage(t *testing.T) {
	rule := policy.PullRule{Name: "production", Repositories: policy.Patterns{"prod/**"}, Severity: scan.Critical, Enforce: true, Approvers: []string{"group:security"}}
	closed := policy.PullRule{Name: "closed", Repositories: policy.Patterns{"closed/**"}, Severity: scan.Critical}
	s := newSite(t, withRules(t, signaturetest.NewSigner(t), rule, closed))
	s.storeFindings("prod/shop", s.image("prod/shop", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1").Digest, lodash)
	const image = "/ui/image/prod/shop:1"
	pulls := func(string, string) bool { return true }
	approver := access.Viewer{Name: "ann", Users: true, May: pulls, Approves: func(*policy.PullRule, string) bool { return true }}
	reader := access.Viewer{Name: "bob", Users: true, May: pulls}
	form := func(pairs ...string) url.Values {
		values := url.Values{
			"rule": {"production"}, "repository": {"prod/shop"}, "target": {lodash.ID}, "expires": {"30d"}, "image": {"prod/shop:1"}, "reason": {"<script>x</script>"},
		}
		for i := 0; i < len(pairs); i += 2 {
			values.Set(pairs[i], pairs[i+1])
		}
		return values
	}
	requireStatus := func(want int, path string, form url.Values, header ...string) (location string) {
		t.Helper()
		status, location, body := s.post(path, form, header...)
		require.Equal(t, want, status, "%v: %s", form, body)
		return location
	}

	s.people.viewer = access.Viewer{Users: true, May: pulls}
	_, html := s.get(image)
	require.NotContains(t, html, "group:security")
	requireStatus(http.StatusUnauthorized, "/ui/exceptions/add", form())
	s.people.viewer = reader
	_, html = s.get(image)
	require.Contains(t, html, "can sign in and add an exception here: group:security")
	require.NotContains(t, html, "exceptions/add")
	requireStatus(http.StatusForbidden, "/ui/exceptions/add", form())

	s.people.viewer = approver
	_, html = s.get(image)
	require.Contains(t, html, "selected>"+lodash.ID+"</option>")
	requireStatus(http.StatusForbidden, "/ui/exceptions/add", form(), "Sec-Fetch-Site", "cross-site")
	requireStatus(http.StatusForbidden, "/ui/exceptions/add", form("rule", "closed", "repository", "closed/app"))
	requireStatus(http.StatusNotFound, "/ui/exceptions/add", form("rule", "staging"))
	requireStatus(http.StatusNotFound, "/ui/exceptions/add", form("repository", "prod/typo"))
	for _, mistake := range [][]string{{"repository", "dev/shop"}, {"target", "CVE-2019"}, {"target", "sha256:12"}, {"expires", "91d"}, {"expires", "never"}, {"reason", " "}} {
		requireStatus(http.StatusBadRequest, "/ui/exceptions/add", form(mistake...))
	}
	_, html = s.get(requireStatus(http.StatusSeeOther, "/ui/exceptions/add", form()))
	require.Regexp(t, "(?s)The exception was added.*Accepted", html)

	s.people.viewer = reader
	for _, path := range []string{image, "/ui/findings/prod/shop:1", "/ui/repository/prod/shop", "/ui/vulnerabilities?wait=1", "/ui/exceptions"} {
		_, html = s.get(path)
		require.Contains(t, html, "&lt;script&gt;x&lt;/script&gt;", path)
		require.NotContains(t, html, "<script>x", path)
		require.NotContains(t, html, "exceptions/withdraw", path)
	}
	var list exceptions.ExceptionList
	s.view("/ui/exceptions", &list)
	require.Len(t, list.Exceptions, 1)
	withdrawal := url.Values{"id": {list.Exceptions[0].ID}}
	requireStatus(http.StatusForbidden, "/ui/exceptions/withdraw", withdrawal)
	s.people.viewer.May = func(string, string) bool { return false }
	s.view("/ui/exceptions", &list)
	require.Empty(t, list.Exceptions)
	requireStatus(http.StatusNotFound, "/ui/exceptions/withdraw", withdrawal)

	s.people.viewer = approver
	_, html = s.get("/ui/exceptions")
	require.Contains(t, html, "exceptions/withdraw")
	requireStatus(http.StatusForbidden, "/ui/exceptions/withdraw", withdrawal, "Sec-Fetch-Site", "cross-site")
	requireStatus(http.StatusSeeOther, "/ui/exceptions/withdraw", withdrawal)
	_, html = s.get(image)
	require.Contains(t, html, "Refused")
	s.run("production", "prod/shop:1")
	s.people.viewer.Admin = true
	_, html = s.get("/ui/running?environment=production")
	require.Contains(t, html, "not served under the rule “production”")
	_, html = s.get(requireStatus(http.StatusSeeOther, "/ui/exceptions/add", form("expires", "7d")))
	require.Contains(t, html, "An exception tolerates the image until then.")
	_, html = s.get("/ui/running?environment=production")
	require.NotContains(t, html, `<small class="bad">`)
	require.Regexp(t, `^/ui/exceptions\?`, requireStatus(http.StatusSeeOther, "/ui/exceptions/add", form("image", `../../\example.com`)))
}

func TestPagesNameTheOtherExceptionsOfAnImage(t *testing.T) {
	rule := policy.PullRule{Name: "production", Repositories: policy.Patterns{"**"}, Signers: []string{"release"}, Enforce: true, Approvers: []string{"alice"}}
	s := newSite(t, withRules(t, signaturetest.NewSigner(t), rule))
	s.people.viewer.Approves = func(*policy.PullRule, string) bool { return true }
	d := s.pushVersion("shop", "one", "1.4")
	submit := func(path string, form url.Values) string {
		status, location, body := s.post(path, form)
		require.Equal(t, http.StatusSeeOther, status, body)
		return s.expect(http.StatusOK, location)
	}
	form := url.Values{"rule": {"production"}, "repository": {"shop"}, "target": {string(d)}, "expires": {"7d"}, "image": {"shop:1.4"}, "reason": {"urgent"}}
	page := submit("/ui/exceptions/add", form)
	require.Contains(t, page, "Extend the exception")
	require.NotContains(t, page, "Add an exception")
	require.NotContains(t, page, "still applies")
	form.Set("expires", "30d")
	require.Contains(t, submit("/ui/exceptions/add", form), "still applies")

	var list exceptions.ExceptionList
	s.view("/ui/exceptions", &list)
	first, second := list.Exceptions[0].ID, list.Exceptions[1].ID
	page = submit("/ui/exceptions/withdraw", url.Values{"id": {first}})
	require.Contains(t, page, "the exception "+second+" has the same rule and target, and still applies")
	require.Contains(t, page, `href="/ui/image/shop@`+string(d)+`"`)
	require.Contains(t, page, "shop:1.4@"+d.Encoded()[:12])
	require.NotContains(t, submit("/ui/exceptions/withdraw", url.Values{"id": {second}}), "still applies")
}
