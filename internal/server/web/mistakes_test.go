package web

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/html"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// marker occurs in the input of every sample, and on no page by itself.
const marker = "typo"

// hostile is invalid in most fields, and becomes markup unless it is escaped.
const hostile = marker + `"><b>[`

var (
	tooManyWords = strings.Repeat(marker+" ", 20) + hostile
	unprintable  = hostile + "\u200b\t" + marker
)

// sampleMistake is a mistake in one field of a form.
type sampleMistake struct {
	template string
	page     string // relative to /ui/
	form     string // the ID of a posted form; otherwise ""
	field    string // the field at fault
	status   int
	input    fields // replaces the initial values
}

type fields = map[string]string

var sampleMistakes = []sampleMistake{
	{"login.html", "login?next=/ui/space", "login", "password", 401, fields{"name": hostile, "password": "s3cr3t"}},
	{"password.html", "invitation", "invitation", "code", 403, fields{"code": "s3cr3t", "password": "long s3cr3t", "repeated": "long s3cr3t"}},
	{"password.html", "invitation", "invitation", "password", 400, fields{"code": "s3cr3t", "password": "long s3cr3t", "repeated": "s3cr3t"}},
	{"password.html", "access?view=password", "accounts/password", "password", 400, fields{"current": "s3cr3t", "password": "long s3cr3t", "repeated": "s3cr3t"}},
	{"password.html", "access?view=password", "accounts/password", "current", 403, fields{"current": "s3cr3t", "password": "long s3cr3t", "repeated": "long s3cr3t"}},
	{"access.html", "access?filter=a", "tokens/create", "name", 400, fields{"name": unprintable, "actions": "", "days": "30"}},
	{"access.html", "access", "tokens/create", "robot", 400, fields{"name": marker, "robot": hostile}},
	{"access.html", "access", "tokens/create", "robot", 400, fields{"name": marker, "robot": "ci@nowhere", "days": "30"}},
	{"access.html", "access", "tokens/create", "repositories", 400, fields{"repositories": hostile, "actions": "push"}},
	{"people.html", "people", "accounts/invite", "name", 400, fields{"name": hostile + ":", "team": "shop", "role": "lead", "groups": "developers"}},
	{"people.html", "people", "accounts/invite", "name", 409, fields{"name": "carol"}},
	{"people.html", "people", "accounts/remove", "name", 400, fields{"name": "elsewhere:" + hostile}},
	{"block.html", "block?image=" + blockedDigest, "block/add", "reason", 400, fields{"reason": strings.Repeat(hostile, 30)}},
	{"blocked.html", "blocked", "", "image", 400, fields{"image": hostile}},
	{"blocked.html", "blocked", "mirror/block", "image", 400, fields{"image": hostile, "reason": marker}},
	{"blocked.html", "blocked", "mirror/block", "image", 400, fields{"image": "local/" + marker}},
	{"blocked.html", "blocked?image=" + mirroredApp, "mirror/block", "reason", 400, fields{"reason": strings.Repeat(hostile, 30)}},
	{"exceptions.html", "image/prod/shop:1", "exceptions/add/production", "reason", 400, fields{"reason": unprintable, "expires": "30d", "repository": "**"}},
	{"teams.html", "teams", "teams/create", "team", 400, fields{"team": hostile, "lead": "bob", "adopt": "true"}},
	{"teams.html", "teams", "teams/create", "team", 409, fields{"team": "shop"}},
	{"teams.html", "teams", "teams/create", "lead", 404, fields{"team": "search", "lead": marker}},
	{"team_members.html", "team/shop/members", "teams/add", "member", 404, fields{"member": marker, "role": "lead"}},
	{"team_robots.html", "team/shop/robots", "teams/add", "robot", 400, fields{"robot": hostile, "role": "reader"}},
	{"team_robots.html", "team/shop/robots", robotTokenForm, "name", 400, fields{"name": unprintable, "days": "7"}},
	{"team_robots.html", "team/shop/robots", robotTokenForm, "repositories", 400, fields{"repositories": hostile, "actions": "pull"}},
	mistakeInRule("name", hostile),
	mistakeInRule("repositories", hostile),
	mistakeInRule("tags", hostile),
	mistakeInRule("except", hostile),
	mistakeInRule("newest", "-1"),
	mistakeInRule("pushed", "14"),
	mistakeInRule("pulled", marker),
	mistakeInImmutable("name"),
	mistakeInImmutable("repositories"),
	mistakeInImmutable("tags"),
	mistakeInImmutable("except"),
	mistakeInWebhook("name", hostile),
	mistakeInWebhook("url", hostile),
	mistakeInWebhook("repositories", hostile),
	mistakeInWebhook("tags", hostile),
	mistakeInWebhook("header", hostile),
	mistakeInWebhook("header_value", ""),
	{"copy.html", "copy?repository=prod/shop&tag=1", "copy", "destination", 400, fields{"destination": hostile}},
	{"copy.html", "copy?repository=prod/shop" + strings.Repeat("&tag=%201%20", maxBatch), "copy", "destination", 400, fields{"destination": "shop:" + marker}},
	{"image.html", "image/prod/shop:1", "", "from", 404, fields{"from": marker}},
	{"image.html", "image/prod/shop:1", "", "from", 404, fields{"from": hostile}},
	{"search.html", "search", "", "q", 400, fields{"q": strings.Repeat(hostile, 100)}},
	{"packages.html", "packages/prod/shop:1", "", "q", 400, fields{"q": tooManyWords}},
	{"files.html", "files/prod/empty:1", "", "q", 400, fields{"q": tooManyWords}},
	{"findings.html", "findings/prod/shop:1", "", "q", 400, fields{"q": tooManyWords}},
	{"audit.html", "access?view=audit", "", "q", 400, fields{"q": tooManyWords, "since": "2026-12-01", "n": "1000"}},
	{"audit.html", "access?view=audit", "", "since", 400, fields{"q": "push", "since": hostile}},
	{"audit.html", "access?view=audit", "", "until", 400, fields{"until": hostile}},
}

const robotTokenForm = "tokens/create/robot%3Aci%40shop"

// mistakeInRule returns a sample that spoils one field of a new retention rule.
func mistakeInRule(field, value string) sampleMistake {
	input := fields{"name": marker, "tags": "pr-*, " + marker, "newest": "10"}
	input[field] = value
	return sampleMistake{"team_retention.html", "team/shop/retention", "teams/retention/preview/", field, 400, input}
}

func mistakeInImmutable(field string) sampleMistake {
	input := fields{"name": marker, "tags": "v*"}
	input[field] = hostile
	return sampleMistake{"team_immutable.html", "team/shop/immutable", "teams/immutable/preview", field, 400, input}
}

func mistakeInWebhook(field, value string) sampleMistake {
	input := fields{"name": marker, "url": "https://" + marker + ".test", "header": "Authorization", "header_value": "s3cr3t"}
	input[field] = value
	return sampleMistake{"team_webhooks.html", "team/shop/webhooks", "teams/webhooks/add", field, 400, input}
}

// faultlessFields are the typed fields that no error names, mostly because they accept any text.
var faultlessFields = map[string][]string{
	"frame.html":         {"q"}, // The page search.html shows its mistakes.
	"login.html":         {"name"},
	"password.html":      {"repeated"},
	"access.html":        {"filter"},
	"people.html":        {"filter"},
	"repositories.html":  {"q"},
	"repository.html":    {"q"},
	"teams.html":         {"filter"},
	"team_activity.html": {"filter"},
}

// secretFields are the fields whose input never comes back.
var secretFields = []string{"password", "repeated", "current", "code", "header_value"}

func TestEveryTypedFieldHasASampleMistake(t *testing.T) {
	typed := regexp.MustCompile(`<(?:input|textarea)\b[^>]*?(?:\bname=|\.(?:Input|Secret|Blank) )"([^"]+)"[^>]*>`)
	untyped := regexp.MustCompile(`type="(hidden|checkbox|radio)"`)
	entries, err := files.ReadDir("templates")
	require.NoError(t, err)
	for _, e := range entries {
		content, err := files.ReadFile("templates/" + e.Name())
		require.NoError(t, err)
		for _, form := range formOf.FindAllString(string(content), -1) {
			if strings.Contains(form, `method="post"`) && e.Name() != "form.html" {
				assert.NotRegexp(t, `<(label|select|textarea)`, form, "%s: write this form with the templates in form.html", e.Name())
			}
		}
		needed := make(map[string]int)
		for _, m := range typed.FindAllStringSubmatch(string(content), -1) {
			if !untyped.MatchString(m[0]) {
				needed[m[1]]++
			}
		}
		for name, count := range needed {
			forms := make(map[string]bool)
			for _, sample := range sampleMistakes {
				if sample.template == e.Name() && sample.field == name {
					forms[sample.form] = true
				}
			}
			if !slices.Contains(faultlessFields[e.Name()], name) {
				assert.GreaterOrEqual(t, len(forms), count, "%s: add a mistake in each field %q to sampleMistakes", e.Name(), name)
			}
		}
	}
}

// wrongPassword is a fake AccountLogins that refuses every password.
type wrongPassword struct{}

func (wrongPassword) SignIn(*http.Request, string, string) (access.Identity, string, error) {
	return access.Identity{}, "", &api.Refusal{Status: http.StatusUnauthorized}
}

// newSiteWithAllForms returns a site whose viewer is offered every form.
func newSiteWithAllForms(t *testing.T, change ...func(*Options)) *site {
	rule := policy.PullRule{Name: "production", Repositories: policy.Patterns{"prod/**"}, Severity: scan.Critical, Enforce: true, Approvers: []string{"bob"}}
	s := newSite(t, append(change, withRules(t, signaturetest.NewSigner(t), rule), hub{}.configure)...)
	s.storeFindings("prod/shop", s.image("prod/shop", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1").Digest, lodash)
	s.layered("prod/empty", "1", nil)
	s.withAccounts()
	s.withTeamSettings()
	s.handler.opt.Accounts.Logins = wrongPassword{}
	teams, err := s.handler.opt.Teams.Read(t.Context())
	require.NoError(t, err)
	require.NoError(t, s.handler.opt.Teams.SetRole(t.Context(), teams.Find("shop"), policy.User{Name: "robot:ci@shop"}, policy.Developer))
	s.people.viewer = everything("bob")
	s.people.viewer.Users = true
	s.people.viewer.ByPassword = true
	s.people.viewer.HasAccount = true
	s.people.viewer.Approves = func(*policy.PullRule, string) bool { return true }
	return s
}

func TestAMistakeKeepsTheForm(t *testing.T) {
	longtest.Skip(t)
	s := newSiteWithAllForms(t)
	for _, sample := range sampleMistakes {
		t.Run(cmp.Or(sample.form, sample.page)+" "+sample.field, func(t *testing.T) {
			form := sample.find(t, parseHTML(t, s.expect(http.StatusOK, "/ui/"+sample.page)))
			sent := sample.fill(t, form)
			status, body := s.send(t, form, sent)
			require.Equal(t, sample.status, status, body)
			assert.NotContains(t, body, "s3cr3t")
			page := parseHTML(t, body)
			again := sample.find(t, page)

			want := maps.Clone(sent)
			if status == http.StatusForbidden {
				want = valuesOf(form)
			}
			for _, name := range secretFields {
				if want.Has(name) {
					want.Set(name, "")
				}
			}
			got := valuesOf(again)
			// The origin may change, and the second round below shows that it still works.
			want.Del(route.OriginField)
			got.Del(route.OriginField)
			want.Del(route.OnceField)
			got.Del(route.OnceField)
			assert.Equal(t, want, got)
			sample.requireMarked(t, page, again, s.messageFor(t, form, sent, status))
			requireSafeLinks(t, page, attribute(form, "method") == "post")

			status, body = s.send(t, again, sample.fill(t, again))
			require.Equal(t, sample.status, status)
			require.Contains(t, body, `aria-invalid="true"`, "the same mistake again")
		})
	}
}

// requireMarked requires the field at fault to be visible and focused, with its message beside it.
func (m sampleMistake) requireMarked(t *testing.T, page, form *html.Node, message string) {
	focused := elements(page, func(n *html.Node) bool { return hasAttribute(n, "autofocus") })
	require.Len(t, focused, 1)
	field := focused[0]
	require.Equal(t, m.field, attribute(field, "name"))
	require.Equal(t, "true", attribute(field, "aria-invalid"))
	shown := elements(form, func(n *html.Node) bool { return attribute(n, "id") == attribute(field, "aria-describedby") })
	require.Len(t, shown, 1)
	require.Contains(t, strings.ToLower(shown[0].FirstChild.Data), strings.ToLower(message))
	if m.form != "" {
		require.Same(t, field.Parent.NextSibling, shown[0], "the message follows the field's label")
	}
	for _, dialog := range elements(page, func(n *html.Node) bool { return n.Data == "dialog" }) {
		require.Equal(t, dialog == form.Parent, hasAttribute(dialog, "open"), attribute(dialog, "id"))
	}
}

// messageFor returns the error for a form, and requires that the form's origin has no effect on the
// status or on JSON.
func (s *site) messageFor(t *testing.T, form *html.Node, sent url.Values, status int) string {
	plain := maps.Clone(sent)
	plain.Del(route.OriginField)
	plainStatus, _ := s.send(t, form, plain)
	require.Equal(t, status, plainStatus)
	jsonStatus, document := s.send(t, form, sent, "Accept", route.JSONType)
	require.Equal(t, status, jsonStatus)
	_, plainDocument := s.send(t, form, plain, "Accept", route.JSONType)
	require.Equal(t, plainDocument, document)
	var failed map[string]any
	require.NoError(t, json.Unmarshal([]byte(document), &failed))
	require.Subset(t, []string{"error", "code", "providers"}, slices.Collect(maps.Keys(failed)))
	return failed["error"].(string)
}

// requireSafeLinks requires that no URL on a page has input. After a POST request, the browser's
// URL is not that of the page, so no URL may be relative to it.
func requireSafeLinks(t *testing.T, page *html.Node, wasPosted bool) {
	for _, n := range elements(page, func(n *html.Node) bool { return n.Data == "a" || n.Data == "form" }) {
		address := attribute(n, "href") + attribute(n, "action")
		assert.NotContains(t, address, marker)
		if wasPosted {
			assert.Regexp(t, `^(/|#|https://|login/example)`, address)
		}
	}
}

func TestARefusedFormShowsNoInput(t *testing.T) {
	s := newSiteWithAllForms(t)
	permitted := s.people.viewer
	readOnly := permitted
	readOnly.WhyNoRelease = "This registry is read-only"
	nothing := func(string, string) bool { return false }
	seen := make(map[int]int)
	formsShown := 0
	for _, sample := range sampleMistakes {
		if sample.form == "" {
			continue
		}
		s.people.viewer = permitted
		form := sample.find(t, parseHTML(t, s.expect(http.StatusOK, "/ui/"+sample.page)))
		status, body := s.send(t, form, sample.fill(t, form), "Sec-Fetch-Site", "cross-site")
		require.Equal(t, http.StatusForbidden, status)
		require.NotRegexp(t, marker+"|s3cr3t|<dialog", body)
		for _, s.people.viewer = range []access.Viewer{{Users: true, May: nothing}, {Name: "eve", Users: true, May: nothing}, readOnly} {
			status, body := s.send(t, form, sample.fill(t, form))
			seen[status]++
			isMistake := status == http.StatusUnauthorized && sample.form == "login" // A wrong password keeps the name.
			isRefusal := status == http.StatusUnauthorized || status == http.StatusForbidden
			if isRefusal && !isMistake {
				require.NotRegexp(t, marker+"|s3cr3t", body, sample.form)
				formsShown += strings.Count(body, " open>")
			}
		}
	}
	require.Positive(t, seen[http.StatusUnauthorized])
	require.Positive(t, seen[http.StatusForbidden])
	require.Positive(t, formsShown)
}

func TestAnOriginShowsOnlyTheViewersOwnPages(t *testing.T) {
	s := newSiteWithAllForms(t)
	s.people.viewer.Admin = false
	for _, origin := range []string{
		"people#accounts/invite", "access#unknown", "access", "#", "%zz#tokens/create", "../ui/access#tokens/create", "assets/style.css#tokens/create",
		"tokens/create#tokens/create", "commands/ls#tokens/create", "file/prod/shop:1#tokens/create",
	} {
		status, _, body := s.post("/ui/tokens/create", url.Values{route.OriginField: {origin}, "repositories": {"["}})
		require.Equal(t, http.StatusBadRequest, status, origin)
		require.Contains(t, body, "<h1>Bad Request</h1>", origin)
	}
	require.Empty(t, s.log.String())
}

func TestAnErrorWithoutAFieldTakesTheFocus(t *testing.T) {
	s := newSiteWithAllForms(t)
	status, _, body := s.post("/ui/accounts/invite", url.Values{route.OriginField: {"people#accounts/invite"}, "name": {"dan"}, "team": {"removed"}})
	require.Equal(t, http.StatusNotFound, status)
	require.Contains(t, body, `autofocus>There is no team with this name`)
	require.Contains(t, body, `value="dan"`)
}

// A page that confirms one action, or that responds to one, can be the origin of the next.
func TestAMistakeAfterASuccess(t *testing.T) {
	s := newSiteWithAllForms(t)
	sample := sampleMistake{form: "tokens/create", input: fields{"repositories": hostile}}
	_, _, created := s.post("/ui/tokens/create", url.Values{"robot": {"ci"}})
	_, revoked := s.press(created, "Revoke token")
	for body, confirmation := range map[string]string{created: "ellreg_", revoked: "The token was revoked."} {
		require.Contains(t, body, confirmation)
		form := sample.find(t, parseHTML(t, body))
		_, body = s.send(t, form, sample.fill(t, form))
		require.Contains(t, body, `aria-invalid="true"`)
		require.NotContains(t, body, confirmation)
	}
}

// find returns the sample's form on a page.
func (m sampleMistake) find(t *testing.T, page *html.Node) *html.Node {
	main := elements(page, func(n *html.Node) bool { return n.Data == "main" })[0]
	found := elements(main, func(n *html.Node) bool {
		if n.Data != "form" {
			return false
		}
		values := valuesOf(n)
		_, id, _ := strings.Cut(values.Get(route.OriginField), "#")
		return id == m.form && (id != "" || values.Has(m.field))
	})
	require.Len(t, found, 1, "the page must have the form once")
	return found[0]
}

// fill returns the values of a form after the sample's input.
func (m sampleMistake) fill(t *testing.T, form *html.Node) url.Values {
	values := valuesOf(form)
	for name, value := range m.input {
		require.NotEmpty(t, elements(form, func(n *html.Node) bool { return attribute(n, "name") == name }), name)
		values.Set(name, value)
	}
	return values
}

// send submits a form as a browser does, and requires that the response is not a redirect.
func (s *site) send(t *testing.T, form *html.Node, values url.Values, header ...string) (status int, body string) {
	if attribute(form, "method") != "post" {
		return s.get(attribute(form, "action")+"?"+values.Encode(), header...)
	}
	status, location, body := s.post(attribute(form, "action"), values, header...)
	require.Empty(t, location)
	return status, body
}

// valuesOf returns the values that a browser would submit for an untouched form.
func valuesOf(form *html.Node) url.Values {
	values := make(url.Values)
	for _, n := range elements(form, func(n *html.Node) bool { return hasAttribute(n, "name") }) {
		isChoice := attribute(n, "type") == "checkbox" || attribute(n, "type") == "radio"
		switch {
		case n.Data == "select":
			options := elements(n, func(n *html.Node) bool { return n.Data == "option" })
			chosen := max(0, slices.IndexFunc(options, func(n *html.Node) bool { return hasAttribute(n, "selected") }))
			values.Add(attribute(n, "name"), attribute(options[chosen], "value"))
		case n.Data == "input" && (!isChoice || hasAttribute(n, "checked")):
			values.Add(attribute(n, "name"), attribute(n, "value"))
		}
	}
	return values
}

func parseHTML(t *testing.T, body string) *html.Node {
	page, err := html.Parse(strings.NewReader(body))
	require.NoError(t, err)
	return page
}

func elements(root *html.Node, matches func(*html.Node) bool) (found []*html.Node) {
	for n := range root.Descendants() {
		if n.Type == html.ElementNode && matches(n) {
			found = append(found, n)
		}
	}
	return found
}

func hasAttribute(n *html.Node, name string) bool {
	return slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == name })
}

func attribute(n *html.Node, name string) string {
	for _, a := range n.Attr {
		if a.Key == name {
			return a.Val
		}
	}
	return ""
}
