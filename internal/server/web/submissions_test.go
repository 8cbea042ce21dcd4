package web

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/html"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// sampleSubmission describes how a user successfully submits a form.
type sampleSubmission struct {
	template string
	form     string                 // the form's ID
	page     func(*formSite) string // prepares the site, and returns the HTML with the form
	input    fields
	// change is what another user does while the page is open. It is nil only if the form acts on
	// nothing but its input, or on an object that cannot change.
	change func(*formSite)
	// check verifies that the form has acted on what it showed. If it is nil, the form must be
	// refused after the change.
	check func(*formSite)
	// changesNothing is true for a form that changes no data, and may therefore be Repeatable.
	changesNothing bool
}

var sampleSubmissions = []sampleSubmission{
	{template: "access.html", form: "tokens/create", page: pageAt("access"), input: fields{"robot": "ci"}},
	{template: "access.html", form: "tokens/rotate/*", page: pageAt("access", addToken)},
	{template: "access.html", form: "tokens/revoke/*", page: pageAt("access", addToken)},
	{template: "password.html", form: "accounts/password", page: pageAt("access?view=password"), input: fields{"current": "long s3cr3t", "password": "new s3cr3t", "repeated": "new s3cr3t"}},
	{template: "password.html", form: "invitation", page: invitationWithCode, input: fields{"password": "new s3cr3t", "repeated": "new s3cr3t"}},
	{template: "people.html", form: "accounts/invite", page: pageAt("people"), input: fields{"name": "dan"}, change: does("accounts/invite", "name=dan")},
	{template: "people.html", form: "accounts/invite/carol", page: pageAt("people"), change: does("accounts/invite", "name=carol&reset=true")},
	{template: "people.html", form: "accounts/groups/carol", page: pageAt("people"), change: does("accounts/groups", "name=carol&groups=developers")},
	{template: "people.html", form: "accounts/remove/carol", page: pageAt("people"), change: inTurn(does("accounts/remove", "name=carol"), does("accounts/invite", "name=carol"))},
	{template: "teams.html", form: "teams/create", page: pageAt("teams"), input: fields{"team": "bank"}, change: does("teams/create", "team=bank")},
	{template: "team_members.html", form: "teams/add", page: pageAt("team/shop/members"), input: fields{"member": "carol"}, change: carolIs("lead")},
	{template: "team_members.html", form: "teams/add/carol", page: pageAt("team/shop/members", carolIs("reader")), change: does("teams/remove-member", "team=shop&member=carol")},
	{template: "team_members.html", form: "teams/remove-member/carol", page: pageAt("team/shop/members", carolIs("reader")), change: carolIs("lead")},
	{template: "team_members.html", form: "teams/remove", page: pageAt("team/shop/members", does("teams/immutable/remove", "team=shop&name=old")), change: carolIs("lead")},
	{template: "team_robots.html", form: "teams/add", page: pageAt("team/shop/robots"), input: fields{"robot": "cd"}, change: does("teams/add", "team=shop&robot=cd&role=reader")},
	{template: "team_robots.html", form: "teams/remove-member/robot*", page: pageAt("team/shop/robots"), change: promoteRobot},
	{template: "team_robots.html", form: robotTokenForm, page: pageAt("team/shop/robots"), change: promoteRobot},
	{template: "team_retention_preview.html", form: "teams/retention/save", page: rulePreview("a"), change: saveRule("b")},
	{template: "team_retention.html", form: "teams/retention/remove", page: pageAt("team/shop/retention", saveRule("a")), change: saveRule("b")},
	{template: "team_immutable_preview.html", form: "teams/immutable/add", page: immutablePreview},
	{template: "team_immutable.html", form: "teams/immutable/remove/*", page: pageAt("team/shop/immutable"), change: does("teams/immutable/remove", "team=shop&name=old")},
	{template: "team_webhooks.html", form: "teams/webhooks/add", page: webhookForm},
	{template: "team_webhooks.html", form: "teams/webhooks/test/*", page: pageAt("team/shop/webhooks")},
	{template: "team_webhooks.html", form: "teams/webhooks/remove/*", page: pageAt("team/shop/webhooks"), change: does("teams/webhooks/remove", "team=shop&name=old")},
	{template: "block.html", form: "block/add", page: pageAt("block?image=" + blockedDigest), input: fields{"reason": "a worm"}},
	{template: "blocked.html", form: "block/rm/*", page: pageAt("blocked", blockEverywhere("old")), change: blockEverywhere("new")},
	{template: "blocked.html", form: "mirror/block", page: pageAt("blocked?image=" + mirroredApp)},
	{template: "blocked.html", form: "mirror/unblock/*", page: pageAt("blocked", blockFor("old")), change: inTurn(does("mirror/unblock", "image="+mirroredApp), blockFor("new"))},
	{template: "waiting.html", form: "mirror/release/*", page: pageAt("waiting")},
	{template: "exceptions.html", form: "exceptions/add/production", page: pageAt("image/prod/shop:1"), input: fields{"reason": "urgent"}},
	{template: "exceptions.html", form: "exceptions/withdraw/*", page: pageAt("exceptions", does("exceptions/add", "rule=production&repository=prod/shop&target=CVE-2026-1234&reason=a&expires=1d"))},
	{template: "running.html", form: "running/confirm", page: pageAt("running?environment=prod", runs("abcdefghijkl"), runs("a")), change: runs("z")},
	{template: "running.html", form: "running/remove", page: pageAt("running?environment=prod", runs("a")), change: runs("ab")},
	{template: "delete.html", form: "delete", page: pageAt("delete?repository=app&tag=1", pushes("a")), change: pushes("b")},
	{template: "move.html", form: "undelete/move", page: moveBack, change: pushes("c")},
	{template: "deleted.html", form: "undelete/app", page: pageAt("deleted", discards("a")), change: discards("b"), check: tagHas("a")},
	{template: "gone.html", form: "undelete", page: pageAt("image/app:1", discards("a")), change: discards("b"), check: tagHas("a")},
	{template: "frame.html", form: "undelete/undo", page: undoOfDeletion, change: discards("b"), check: tagHas("a")},
	{template: "free.html", form: "free", page: pageAt("free?scope=app/", limitApp, discards("a")), change: discards("b"), check: onlyRestorable("b")},
	{template: "untagged.html", form: "untagged/delete", page: pageAt("untagged/app", pushes("a"), pushes("b")), change: inTurn(pushes("c"), pushes("d")), check: stillHas("c")},
	{template: "copy.html", form: "copy", page: pageAt("copy?repository=app&tag=1", pushes("a")), input: fields{"destination": "copy"}, change: pushes("b"), check: copyHas("a")},
	{template: "copy_confirm.html", form: "copy/next", page: copyOverTag, change: func(s *formSite) { s.versions["c"] = s.pushVersion("copy", "c", "1") }, check: copyHas("c")},
	{template: "copy_result.html", form: "copy/next", page: copyOfTwoTags, change: takesTag("2"), check: keepsTakenTag("2")},
	{template: "copy_result.html", form: "copy/next", page: heldCopy, input: fields{"choice": "move"}, change: takesTag("1"), check: keepsTakenTag("1")},
	{template: "progress.html", form: "untagged/delete/next", page: cleanupInSteps, change: inTurn(pushes("d"), pushes("e")), check: stillHas("d")},
	{template: "deleted.html", form: "untagged/restore", page: pageAt("deleted", pushes("a"), pushes("b"), cleansUp), change: inTurn(pushes("c"), cleansUp), check: onlyRestored("a", "b")},

	{template: "login.html", form: "login", page: loginForm, input: fields{"name": "alice", "password": "secret"}, changesNothing: true},
	{template: "team_immutable.html", form: "teams/immutable/preview", page: pageAt("team/shop/immutable"), input: fields{"name": "a", "tags": "*"}, changesNothing: true},
	{template: "team_retention.html", form: "teams/retention/preview/", page: pageAt("team/shop/retention"), input: fields{"name": "a", "tags": "*", "newest": "1"}, changesNothing: true},
	{template: "team_retention.html", form: "teams/retention/preview/a/remove", page: pageAt("team/shop/retention", saveRule("a")), input: fields{"name": "a"}, changesNothing: true},
	{template: "team_retention_preview.html", form: "teams/retention/preview/*", page: rulePreview("a"), changesNothing: true},
}

// TestEveryFormIsGuardedAndSampled makes TestEveryFormActsOnceOnWhatItShowed cover a new form.
func TestEveryFormIsGuardedAndSampled(t *testing.T) {
	begun := regexp.MustCompile(`\.Form "([^"]+)"(}}<form[^>]*>)?`)
	entries, err := files.ReadDir("templates")
	require.NoError(t, err)
	for _, e := range entries {
		content, err := files.ReadFile("templates/" + e.Name())
		require.NoError(t, err)
		for _, form := range formOf.FindAllString(string(content), -1) {
			if strings.Contains(form, `method="post"`) && !strings.Contains(form, `}}logout"`) {
				assert.Contains(t, form, ".Guard}}", "%s: a posted form needs form.Guard", e.Name())
			}
		}
		for _, m := range begun.FindAllStringSubmatch(string(content), -1) {
			isSampled := slices.ContainsFunc(sampleSubmissions, func(s sampleSubmission) bool {
				return s.template == e.Name() && strings.HasPrefix(s.form+"/", m[1]+"/")
			})
			usesGet := m[2] != "" && !strings.Contains(m[2], "method=")
			assert.True(t, isSampled || usesGet, "%s: add the form %s to sampleSubmissions", e.Name(), m[1])
		}
	}
}

func TestEveryFormActsOnceOnWhatItShowed(t *testing.T) {
	longtest.Skip(t)
	for _, sample := range sampleSubmissions {
		t.Run(sample.template+" "+sample.form, func(t *testing.T) {
			t.Parallel()
			s := newFormSite(t)
			action, values := s.open(sample)
			status, location, body := s.post(action, values)
			require.Less(t, status, http.StatusBadRequest, body)
			require.Equal(t, sample.changesNothing, s.changes == 0, "changes: %d", s.changes)
			s.changes = 0
			statusAgain, locationAgain, body := s.post(action, values)
			require.Less(t, statusAgain, http.StatusBadRequest, body)
			require.Equal(t, location, locationAgain)
			require.Zero(t, s.changes, "the duplicate must have no effect")
			if sample.change == nil {
				return
			}

			s = newFormSite(t)
			action, values = s.open(sample)
			sample.change(s)
			s.changes = 0
			status, _, body = s.post(action, values)
			if sample.check != nil {
				require.Less(t, status, http.StatusBadRequest, body)
				sample.check(s)
				return
			}
			require.Equal(t, http.StatusConflict, status, body)
			require.Zero(t, s.changes)
			require.Contains(t, body, `role="alert"`, "the form's page must explain the conflict")
		})
	}
}

func TestDownloadAndDeletionAskAgainAfterATagHasMoved(t *testing.T) {
	s := newFormSite(t)
	page := pageAt("image/app:1", pushes("a"))(s)
	pushes("b")(s)
	status, body := s.press(page, "Download")
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, body, s.versions["b"], "the image's page is shown again")
	_, question := s.press(page, "Delete")
	require.Contains(t, question, "The tag has moved from "+s.versions["a"].Encoded()[:12])
	pushes("c")(s)
	status, question = s.press(question, "Delete")
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, question, s.versions["c"].Encoded()[:12])
	tagHas("c")(s)
	s.press(question, "Delete")
	s.requireTag("app", "1", "")
}

// formSite is a site with all forms that counts its changes.
type formSite struct {
	*site
	t        *testing.T
	changes  int                      // counts pushes, and the audit records of successful actions
	versions map[string]digest.Digest // the images of app:1, by their content
	typed    fields                   // input that is known only at run time
	address  string                   // the URL of the page, if it has a form without an action
}

func newFormSite(t *testing.T) *formSite {
	s := &formSite{t: t, versions: make(map[string]digest.Digest), typed: fields{}}
	s.site = newSiteWithAllForms(t, func(o *Options) {
		o.Copier.API = api.New(o.Exceptions, api.Options{Event: func(_ *http.Request, e api.Event) {
			if e.Action == api.ActionPush {
				s.changes++
			}
		}})
		o.Audit = func(_ *http.Request, record access.Record) {
			if record.Reason == "" {
				s.changes++
			}
		}
	})
	s.handler.opt.Accounts.Logins = anyPassword{s.handler.opt.Accounts.Store}
	return s
}

// open shows the sample's page, and returns its form after the input.
func (s *formSite) open(sample sampleSubmission) (action string, values url.Values) {
	body := sample.page(s)
	id := regexp.MustCompile("#" + strings.ReplaceAll(sample.form, "*", ".*") + "$")
	forms := elements(parseHTML(s.t, body), func(n *html.Node) bool { return n.Data == "form" && id.MatchString(valuesOf(n).Get(route.OriginField)) })
	require.Len(s.t, forms, 1, body)
	values = valuesOf(forms[0])
	maps.Copy(s.typed, sample.input)
	for name, value := range s.typed {
		values.Set(name, value)
	}
	s.changes = 0
	return cmp.Or(attribute(forms[0], "action"), s.address), values
}

// script posts a form without the router's fields, and returns the next page.
func (s *formSite) script(path, form string) string {
	values, err := url.ParseQuery(form)
	require.NoError(s.t, err)
	status, location, body := s.post("/ui/"+path, values)
	require.Less(s.t, status, http.StatusBadRequest, body)
	if location == "" {
		return body
	}
	return s.expect(http.StatusOK, location)
}

func pageAt(path string, preparations ...func(*formSite)) func(*formSite) string {
	return func(s *formSite) string {
		inTurn(preparations...)(s)
		_, body := s.get("/ui/" + path)
		// A busy machine first gets a page that says that its data is still being read.
		for strings.Contains(body, "data-reload>") {
			_, body = s.get("/ui/" + path)
		}
		return body
	}
}

func inTurn(steps ...func(*formSite)) func(*formSite) {
	return func(s *formSite) {
		for _, step := range steps {
			step(s)
		}
	}
}

func does(path, form string) func(*formSite) { return func(s *formSite) { s.script(path, form) } }

func carolIs(role string) func(*formSite) {
	return does("teams/add", "team=shop&member=carol&role="+role)
}

var blockedDigest = "sha256:" + strings.Repeat("a", 64)

func blockEverywhere(reason string) func(*formSite) {
	return does("block/add", "image="+blockedDigest+"&reason="+reason)
}

func blockFor(reason string) func(*formSite) {
	return does("mirror/block", "image="+mirroredApp+"&reason="+reason)
}

var (
	addToken     = does("tokens/create", "robot=ci")
	promoteRobot = does("teams/add", "team=shop&robot=ci&role=lead")
)

func invitationWithCode(s *formSite) string {
	_, code, err := s.handler.opt.Accounts.Store.Invite(s.t.Context(), "dan", "bob", nil, false)
	require.NoError(s.t, err)
	s.typed["code"] = code
	return pageAt("invitation")(s)
}

func immutablePreview(s *formSite) string {
	return s.script("teams/immutable/preview", "_form=team/shop/immutable%23teams/immutable/preview&team=shop&tags=*&name=a")
}

func webhookForm(s *formSite) string {
	s.typed = fields{"name": "a", "url": s.images.Rules().TeamWebhooks[0]}
	return pageAt("team/shop/webhooks")(s)
}

func rulePreview(name string) func(*formSite) string {
	return func(s *formSite) string {
		return s.script("teams/retention/preview", "_form=team/shop/retention%23teams/retention/preview/&team=shop&tags=*&newest=1&name="+name)
	}
}

func saveRule(name string) func(*formSite) {
	return func(s *formSite) { s.press(rulePreview(name)(s), "Save the rules") }
}

// runs reports that the environment prod runs one tag for each letter.
func runs(letters string) func(*formSite) {
	return func(s *formSite) {
		var references []string
		for _, letter := range letters {
			references = append(references, "app:"+string(letter))
		}
		s.run("prod", references...)
	}
}

func limitApp(s *formSite) {
	s.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "app", Prefix: "app", Bytes: 1 << 20}}})
}

func pushes(content string) func(*formSite) {
	return func(s *formSite) { s.versions[content] = s.pushVersion("app", content, "1") }
}

func discards(content string) func(*formSite) {
	return inTurn(pushes(content), does("delete", "repository=app&tag=1"))
}

func undoOfDeletion(s *formSite) string {
	pushes("a")(s)
	return s.script("delete", "repository=app&tag=1")
}

func moveBack(s *formSite) string {
	inTurn(pushes("a"), pushes("b"))(s)
	return pageAt("undelete?repository=app&tag=1&version=" + string(s.versions["a"]))(s)
}

func copyOverTag(s *formSite) string {
	s.pushVersion("copy", "b", "1")
	return s.submitCopy(http.StatusOK, pageAt("copy?repository=app&tag=1", pushes("a"))(s), "copy")
}

func copyOfTwoTags(s *formSite) string {
	s.pushVersion("app", "a", "1", "2")
	return s.submitCopy(http.StatusOK, pageAt("copy?repository=app&tag=1,2")(s), "copy")
}

// heldCopy returns the page of a copy that waits for a scan.
func heldCopy(s *formSite) string {
	rules := &policy.Rules{Pull: []policy.PullRule{{Name: "scanned", Repositories: policy.Patterns{"copy"}, Severity: scan.Critical, RequireScan: true, Enforce: true}}}
	s.images.SetRules(rules)
	s.handler.opt.Copier.PullRules.Configure(rules, nil)
	page := s.submitCopy(http.StatusOK, copyOverTag(s), "")
	require.Contains(s.t, page, "Move the tag anyway")
	return page
}

func takesTag(tag string) func(*formSite) {
	return func(s *formSite) { s.versions["taken"] = s.pushVersion("copy", "taken", tag) }
}

func keepsTakenTag(tag string) func(*formSite) {
	return func(s *formSite) { s.requireTag("copy", tag, s.versions["taken"]) }
}

var cleansUp = does("untagged/delete", "repository=app")

// cleanupInSteps returns the page after the first of two images is deleted.
func cleanupInSteps(s *formSite) string {
	inTurn(pushes("a"), pushes("b"), pushes("c"))(s)
	s.handler.cleanupStep = 1
	page := s.script("untagged/delete", "repository=app")
	s.handler.cleanupStep = cleanupStep
	s.address = "/ui/untagged/delete"
	return page
}

func onlyRestored(restored, stillDeleted string) func(*formSite) {
	return func(s *formSite) {
		stillHas(restored)(s)
		_, err := s.images.Manifest(s.t.Context(), "app", s.versions[stillDeleted])
		require.ErrorIs(s.t, err, images.ErrManifestUnknown)
	}
}

func loginForm(s *formSite) string {
	s.people.viewer = access.Viewer{Users: true, May: func(string, string) bool { return false }}
	return pageAt("login")(s)
}

func tagHas(content string) func(*formSite) {
	return func(s *formSite) { s.requireTag("app", "1", s.versions[content]) }
}

func copyHas(content string) func(*formSite) {
	return func(s *formSite) {
		s.requireTag("copy", "1", s.versions[content])
	}
}

func onlyRestorable(content string) func(*formSite) {
	return func(s *formSite) {
		for name, d := range s.versions {
			_, err := s.images.Undelete(s.t.Context(), images.Undelete{Repository: "app", Digest: d})
			require.Equal(s.t, name == content, err == nil, "%s: %v", name, err)
		}
	}
}

func stillHas(content string) func(*formSite) {
	return func(s *formSite) {
		_, err := s.images.Manifest(s.t.Context(), "app", s.versions[content])
		require.NoError(s.t, err)
	}
}
