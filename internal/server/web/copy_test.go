package web

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// submitCopy sends the form of a copy page, with a destination unless that is "". The changes
// are the names and values of further fields, which replace those of the form.
func (s *site) submitCopy(status int, page, destination string, changes ...string) string {
	s.t.Helper()
	_, page, found := strings.Cut(page, `action="/ui/copy"`)
	require.True(s.t, found)
	page, _, _ = strings.Cut(page, "</form>")
	form := url.Values{}
	for _, field := range regexp.MustCompile(`type="(?:hidden|checkbox)" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	for pair := range slices.Chunk(changes, 2) {
		form.Set(pair[0], pair[1])
	}
	if destination != "" {
		form.Set("destination", destination)
	}
	w := registrytest.Record(s.handler, http.MethodPost, "/ui/copy", strings.NewReader(form.Encode()), "Content-Type", route.FormType, "Accept", "text/html")
	if w.Code == http.StatusSeeOther {
		return s.expect(status, w.Header().Get("Location"))
	}
	require.Equal(s.t, status, w.Code, w.Body.String())
	require.NotContains(s.t, w.Body.String(), "Copied ", "a finished copy redirects")
	return w.Body.String()
}

func (s *site) pushVersion(repository, content string, tags ...string) digest.Digest {
	return s.image(repository, "ci", amd64, []string{"RUN"}, [][]byte{[]byte(content)}, tags...).Digest
}

func TestPageCopiesTheImageThatItShowed(t *testing.T) {
	s := newSite(t)
	shown := s.pushVersion("staging", "one", "1")
	link := regexp.MustCompile(`href="(/ui/copy[^"]+)"`).FindStringSubmatch(s.expect(http.StatusOK, "/ui/image/staging:1"))
	s.pushVersion("staging", "two", "1")
	form := s.expect(http.StatusOK, html.UnescapeString(link[1]))

	for destination, message := range map[string]string{"Release": "lower case", "staging": "is the source", "r.test:5000/release": "address", "example.com/release": "write release instead"} {
		again := s.submitCopy(http.StatusBadRequest, form, destination)
		require.Contains(t, again, message)
		require.Contains(t, again, `value="`+destination+`"`)
	}
	require.Contains(t, s.submitCopy(http.StatusOK, form, " release:v1 "), "Copied to release")
	s.requireTag("release", "v1", shown)
}

func TestBackAndReloadRepeatNoConfirmedCopy(t *testing.T) {
	s := newSite(t)
	d := s.pushVersion("staging", "one", "1")
	s.pushVersion("release", "older", "1")
	form := s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1")
	s.submitCopy(http.StatusOK, form, "release")
	question := s.submitCopy(http.StatusOK, form, "release")
	require.Contains(t, question, "Replace images in release?", "a reload before the confirmation asks again")
	s.submitCopy(http.StatusOK, question, "")
	s.requireTag("release", "1", d)

	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "release", "1", ""))
	require.Contains(t, s.submitCopy(http.StatusOK, form, "release"), "Already submitted")
	s.submitCopy(http.StatusOK, question, "")
	s.requireTag("release", "1", "")
	require.Contains(t, s.submitCopy(http.StatusOK, form, "other"), "Copied to other", "an edited form runs")
}

// Without the form's nonce, a repeat is like one after a restart, or on another machine.
func TestRepeatedCopyUndoesNoLaterChange(t *testing.T) {
	for name, change := range map[string]func(*site, digest.Digest) digest.Digest{
		"a push of the former image": func(s *site, _ digest.Digest) digest.Digest { return s.pushVersion("release", "older", "1") },
		"a rollback": func(s *site, older digest.Digest) digest.Digest {
			_, err := s.images.Undelete(t.Context(), images.Undelete{Repository: "release", Tag: "1", Digest: older})
			require.NoError(t, err)
			return older
		},
		"a deletion": func(s *site, _ digest.Digest) digest.Digest {
			require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "release", "1", ""))
			return ""
		},
	} {
		s := newSite(t)
		copied, older := s.pushVersion("staging", "one", "1"), s.pushVersion("release", "older", "1")
		question := s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1"), "release")
		s.submitCopy(http.StatusOK, question, "")
		s.requireTag("release", "1", copied)
		want := change(s, older)
		require.Contains(t, s.submitCopy(http.StatusOK, question, "", route.OnceField, ""), "was changed meanwhile", name)
		s.requireTag("release", "1", want)
	}
}

func TestCopyThatChangesNothingSaysSoAndPushesNothing(t *testing.T) {
	s := newFormSite(t)
	d := s.pushVersion("app", "a", "1")
	copyAgain := func() string {
		s.changes = 0
		return s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=app&tag=1"), "copy")
	}
	require.Contains(t, copyAgain(), "Copied to copy")
	require.Regexp(t, `(?s)Nothing was copied to copy; 1: already there`, copyAgain())
	require.Zero(t, s.changes)

	signature := s.pushVersion("app", "signature", "sha256-"+d.Encoded()+".sig")
	require.Contains(t, copyAgain(), "Copied to copy")
	s.requireTag("copy", "sha256-"+d.Encoded()+".sig", signature)
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "copy", "1", ""))
	require.Contains(t, copyAgain(), "Copied to copy")
	s.requireTag("copy", "1", d)
}

func TestPageCopiesSelectedTags(t *testing.T) {
	s := newSite(t)
	digests := make(map[string]digest.Digest)
	for _, tag := range []string{"new", "moved", "frozen", "raced"} {
		digests[tag] = s.pushVersion("staging", tag, tag)
	}
	older := s.pushVersion("release", "older", "moved", "frozen")
	s.images.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "frozen", Repositories: policy.Patterns{"release"}, Tags: policy.Patterns{"frozen"}}}})
	form := s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=raced,+frozen&tag=moved&tag=new")
	require.Contains(t, s.submitCopy(http.StatusBadRequest, form, "release:1"), "without a tag")

	page := s.submitCopy(http.StatusOK, form, "release")
	require.Contains(t, page, "Replace images in release?")
	require.Contains(t, page, ">moved<")
	require.NotContains(t, page, ">frozen<")
	require.Contains(t, page, "immutable and have other images: frozen.")
	require.Regexp(t, `(?s)name="destination".*is immutable`, s.submitCopy(http.StatusConflict, form, "release", "selected", "frozen"))
	s.requireTag("release", "new", "")

	s.pushVersion("release", "older", "raced")
	for done := 1; done < 4; done++ {
		page = s.submitCopy(http.StatusOK, page, "")
		require.Contains(t, page, fmt.Sprint("finished ", done, " of 4"))
	}
	page = s.submitCopy(http.StatusOK, page, "")
	require.Regexp(t, `(?s)Copied 2 of 4 tags.*frozen: failed.*raced: failed.*meanwhile`, page)
	for tag, want := range map[string]digest.Digest{"new": digests["new"], "moved": digests["moved"], "frozen": older, "raced": older} {
		s.requireTag("release", tag, want)
	}
}

func TestPageAsksBeforeACopyPublishesOrFreezes(t *testing.T) {
	s := newSite(t)
	d := s.pushVersion("staging", "one", "1", "latest")
	s.pushVersion("public/old", "one", "1")
	s.images.SetRules(&policy.Rules{
		Immutable: []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"release"}, Tags: policy.Patterns{"*"}}},
		Access: &policy.Access{Rules: []policy.AccessRule{
			{Name: "public", Repositories: policy.Patterns{"public/**"}, Pull: []string{"anonymous"}},
		}},
	})
	s.people.viewer.Users = true
	form := s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1&tag=latest")
	for destination, warning := range map[string]string{"public/app": "without a login", "release": "move or delete them: 1, latest.", "other.example/app": "stays in this registry"} {
		page := s.submitCopy(http.StatusOK, form, destination)
		require.Contains(t, page, warning)
		s.requireTag(destination, "1", "")
		s.submitCopy(http.StatusOK, s.submitCopy(http.StatusOK, page, ""), "")
		s.requireTag(destination, "latest", d)
	}
	form = s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1&tag=latest")
	require.Contains(t, s.submitCopy(http.StatusOK, form, "release"), "Copying to", "the tags are immutable already")
	form = s.expect(http.StatusOK, "/ui/copy?repository=public/old&tag=1")
	require.Contains(t, s.submitCopy(http.StatusOK, form, "public/new"), "Copied to", "the image is public already")
}

func TestCopyFormLeavesTagsBehind(t *testing.T) {
	s := newSite(t)
	d := s.pushVersion("staging", "one", "1", "latest")
	form := s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1,latest")
	require.Regexp(t, `(?s)name="destination".*at least one tag`, s.submitCopy(http.StatusBadRequest, form, "release", "selected", ""))

	s.people.viewer.May = func(_, repository string) bool { return repository != "typo" }
	again := s.submitCopy(http.StatusBadRequest, form, "typo", "selected", "1")
	require.Regexp(t, `(?s)value="typo".*lack the permission.*value="1" checked>.*value="latest">`, again)

	require.Contains(t, s.submitCopy(http.StatusOK, form, "release", "selected", "1"), "Copied to release")
	s.requireTag("release", "1", d)
	s.requireTag("release", "latest", "")
}

func TestCopyFormKeepsTheOrderOfRetention(t *testing.T) {
	s := newSite(t)
	for _, tag := range []string{"a", "b", "a"} {
		s.pushVersion("staging", tag, tag)
	}
	require.Regexp(t, `(?s)value="b".*value="a"`, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=a,b"))
}

func TestCopyFormSuggestsDestinations(t *testing.T) {
	s := newSite(t)
	s.people.viewer.Users = true
	suggested := func(repository string) []string {
		s.pushVersion(repository, "one", "1")
		return matches(`data-suggest="([^"]*)"`, s.expect(http.StatusOK, "/ui/copy?tag=1&repository="+repository))
	}
	rules := &policy.Rules{
		Access:    &policy.Access{TeamPrefix: "teams"},
		Immutable: []policy.Immutable{{Name: "versions", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"v*"}}},
	}
	s.images.SetRules(rules)
	require.Empty(t, suggested("teams/shop/staging/app"))
	rules.Immutable[0].Repositories = policy.Patterns{"teams/*/release/**"}
	rules.Access.Rules = []policy.AccessRule{{Name: "public", Repositories: policy.Patterns{"teams/*/public/**"}, Pull: []string{"anonymous"}}}
	require.Equal(t, []string{"teams/shop/release/app", "teams/shop/public/app"}, suggested("teams/shop/staging/app"))
	require.Equal(t, []string{"teams/shop/public/app"}, suggested("teams/shop/release/app"))
	require.Empty(t, suggested("other/app"))
	s.people.viewer.May = func(action, repository string) bool {
		return action == access.Pull || !strings.Contains(repository, "public")
	}
	require.Equal(t, []string{"teams/shop/release/app"}, suggested("teams/shop/app"))
}

func TestPageMovesATagOnlyOnceItIsAccepted(t *testing.T) {
	s := newSite(t)
	rules := &policy.Rules{Pull: []policy.PullRule{{Name: "scanned", Repositories: policy.Patterns{"prod"}, Severity: scan.Critical, RequireScan: true, Enforce: true}}}
	s.images.SetRules(rules)
	s.handler.opt.Copier.PullRules = pullrules.New(s.images, pullrules.Options{})
	s.handler.opt.Copier.PullRules.Configure(rules, nil)
	older := s.pushVersion("prod", "older", "clean", "forced", "vulnerable")
	digests := make(map[string]digest.Digest)
	for _, tag := range []string{"clean", "vulnerable", "forced", "new"} {
		digests[tag] = s.pushVersion("staging", tag, tag)
	}
	page := s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=clean,vulnerable,forced,new"), "prod")
	require.Contains(t, page, "enforces the pull rule &#34;scanned&#34;")
	next := func(want string, changes ...string) {
		t.Helper()
		page = s.submitCopy(http.StatusOK, page, "", changes...)
		require.Regexp(t, "(?s)"+want, page)
	}
	next("data-repeat.*>clean<.*>waiting<.*has not been scanned yet.*>vulnerable<.*>queued<")
	for range maxChecks - 1 {
		next(">waiting<")
	}
	require.NotContains(t, page, "data-repeat")
	s.requireTag("prod", "clean", older)
	s.storeFindings("prod", digests["clean"])
	next("finished 1 of 4")
	next("data-repeat")
	s.storeFindings("prod", digests["vulnerable"], lodash)
	next("Move the tag anyway.*>refused<.*" + lodash.ID)
	next("finished 2 of 4", "choice", "skip")
	next("Move the tag anyway.*>waiting<")
	next("finished 3 of 4", "choice", "move")
	next("Copied 3 of 4.*vulnerable: skipped.*: not served.*: not served")
	digests["vulnerable"] = older
	for tag, want := range digests {
		s.requireTag("prod", tag, want)
	}
}

func TestPageWarnsIfTheTagsDoNotFitTogether(t *testing.T) {
	s := newSite(t)
	s.pushVersion("staging", "one", "1", "latest")
	s.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "few", Repositories: policy.Patterns{"prod"}, Tags: 1}}})
	page := s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1,latest"), "prod")
	require.Regexp(t, "(?s)Nothing has been copied yet.*quota exceeded", page)
	require.Regexp(t, "(?s)Copied 1 of 2.*: failed.*quota exceeded", s.submitCopy(http.StatusOK, s.submitCopy(http.StatusOK, page, ""), ""))
}

func TestPreviewsOfACopyClaimNoQuota(t *testing.T) {
	s := newSite(t)
	s.pushVersion("staging", "one", "1")
	s.pushVersion("prod", "old", "1")
	rules := &policy.Rules{Quotas: []policy.Quota{{Name: "few", Repositories: policy.Patterns{"prod"}, Tags: 1}}}
	s.images.SetRules(rules)
	dryRun := func(destination string) string {
		body := fmt.Sprintf(`{"source": "staging:1", "destination": %q, "dry_run": true}`, destination)
		w := registrytest.Record(s.handler, http.MethodPost, "/ui/copy", strings.NewReader(body), "Content-Type", "application/json", "Accept", "application/json")
		require.Equal(t, http.StatusOK, w.Code, w.Body.String())
		return w.Body.String()
	}
	lastWrite := func() time.Time {
		ledger, err := s.images.Records().List(t.Context(), db.LedgerList(&rules.Scopes("prod")[0]))
		require.NoError(t, err)
		return ledger.Newest().Time()
	}
	require.Contains(t, dryRun("prod:2"), "1 of 1 tags are used") // It also builds the ledger.
	before := lastWrite()
	require.NotContains(t, dryRun("prod:1"), "quota")
	page := s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1"), "prod")
	require.Contains(t, page, "Replace images in prod?")
	require.Equal(t, before, lastWrite())
	s.submitCopy(http.StatusOK, page, "")
	require.NotEqual(t, before, lastWrite())
}

func TestConfirmationDescribesBothImages(t *testing.T) {
	s := newSite(t)
	s.pushVersion("staging", "old", "v1.9.0")
	s.pushVersion("staging", "new", "v1.10.0", "main")
	promote := func(tag string) string {
		return s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag="+tag), "prod:stable")
	}
	promote("v1.9.0")
	const dates = `.*built <time.*pushed <time`
	require.Regexp(t, `>stable<.*\n.*>v1\.9\.0<`+dates+`.*\n.*>v1\.10\.0<`+dates, promote("main"))
}

func TestNoRefusalOfACopyEndsOnABarePage(t *testing.T) {
	s := newSite(t)
	s.pushVersion("staging", "one", "1", "2")
	s.pushVersion("prod", "older", "1")
	const back = "Back to the repository"
	require.Contains(t, s.expect(http.StatusBadRequest, "/ui/copy?repository=staging"), back)
	require.Contains(t, s.expect(http.StatusNotFound, "/ui/copy?repository=staging&tag=deleted"), back)

	confirmation := s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1"), "prod")
	s.pushVersion("prod", "newer", "1")
	require.Regexp(t, "(?s)1: failed.*meanwhile.*<h1>staging</h1>", s.submitCopy(http.StatusOK, confirmation, ""))

	halfway := s.submitCopy(http.StatusOK, s.expect(http.StatusOK, "/ui/copy?repository=staging&tag=1,2"), "other")
	s.people.viewer.Why = "This registry is read-only."
	require.Regexp(t, "(?s)read-only.*"+back+".*/image/other:1.*>copied<.*>not copied<", s.submitCopy(http.StatusForbidden, halfway, ""))
}

func TestActivityNamesOnlyVisibleSources(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead})
	for _, copied := range [][2]string{{"secret/app", "0"}, {"shop/staging", "1"}, {"shop/staging", "2"}} {
		s.trail().add(access.Record{Action: access.Push, User: "ci", Repository: "shop/app", Tags: copied[1:], Digest: digest.FromString(copied[1]), From: copied[0]})
	}
	s.signIn("lea")
	s.people.viewer.May = func(_, repository string) bool { return strings.HasPrefix(repository, "shop/") }
	page := s.expect(http.StatusOK, "/ui/team/shop/activity")
	require.Regexp(t, `(?s)copied <a.*1, 2</a> from shop/staging\..*pushed <a`, page)
	require.NotContains(t, page, "secret/app")
	for _, path := range []string{"/ui/team/shop", "/ui/team/shop/activity"} {
		document := s.expect(http.StatusOK, path, "Accept", route.JSONType)
		require.Contains(t, document, `"from": "shop/staging"`)
		require.NotContains(t, document, "secret/app")
	}
}

func TestCopyRefusesBadRequests(t *testing.T) {
	s := newSite(t, hub{}.configure)
	d := s.pushVersion("app", "one", "1")
	for source, status := range map[string]int{
		"app": 400, "App:1": 400, "app@sha256:0000000": 400, "app:" + images.DigestTag(d) + ".sig": 400,
		"app:missing": 404, "missing:1": 404, "docker.io/library/app:1": 409,
	} {
		require.Equal(t, status, s.status(http.MethodPost, "/ui/copy", map[string]string{"source": source, "destination": "copy"}), source)
	}
	s.expect(http.StatusBadRequest, "/ui/copy?repository=app")
	s.expect(http.StatusBadRequest, "/ui/copy?repository=app&digest=../1")
	s.expect(http.StatusBadRequest, "/ui/copy?repository=app"+strings.Repeat("&tag=1", maxBatch+1))
	valid := fmt.Sprintf(`"Images": [{"Digest": %q}]`, d)
	for _, batch := range []string{"null", "[", `{"Images": [{"Digest": "../1"}]}`, `{"Done": 1, ` + valid + "}", `{"Done": -1, ` + valid + "}"} {
		form := url.Values{"source": {"app"}, "destination": {"copy"}, "batch": {batch}}
		w := registrytest.Record(s.handler, http.MethodPost, "/ui/copy", strings.NewReader(form.Encode()), "Content-Type", route.FormType)
		require.Equal(t, http.StatusBadRequest, w.Code, batch)
	}
}

func TestCopyIsOfferedOnlyWhereItWorks(t *testing.T) {
	s := newSite(t)
	s.pushVersion("app", "one", "1")
	isOffered := func(viewer access.Viewer) bool {
		s.people.viewer = viewer
		inRepository := strings.Contains(s.expect(http.StatusOK, "/ui/repository/app"), "/ui/copy")
		require.Equal(t, inRepository, strings.Contains(s.expect(http.StatusOK, "/ui/image/app:1"), "/ui/copy"))
		return inRepository
	}
	viewer := viewerWho(func(permission string) bool { return permission == access.Pull })
	viewer.MaySomewhere = func(string) bool { return false }
	require.False(t, isOffered(viewer))
	viewer.MaySomewhere = nil
	require.True(t, isOffered(viewer), "the viewer may push to another repository")
	require.Contains(t, s.expect(http.StatusOK, "/ui/repository/app"), `name="tag" value="1@sha256:`)
	viewer.Why = "This registry is read-only."
	require.False(t, isOffered(viewer))
	viewer.May = func(string, string) bool { return true }
	s.people.viewer = viewer
	require.Equal(t, http.StatusForbidden, s.status(http.MethodPost, "/ui/copy", map[string]string{"source": "app:1", "destination": "copy"}))
}
