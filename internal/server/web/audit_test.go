package web

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// fakeTrail is a trail in memory, with one file of changes for each day.
type fakeTrail struct {
	records []access.Record
	raw     map[string][]byte // further files, by name
	err     error             // of each listing
}

func (f *fakeTrail) searcher() *auditsearch.Searcher {
	return &auditsearch.Searcher{Places: func() []trail.Place { return []trail.Place{{Source: f, Title: "this machine"}} }}
}

func (s *site) trail() *fakeTrail { return s.handler.opt.AuditSearch.Places()[0].Source.(*fakeTrail) }

func (f *fakeTrail) add(r access.Record) {
	r.Time = cmp.Or(r.Time, time.Now())
	f.records = append(f.records, r)
}

func (f *fakeTrail) files() map[string][]byte {
	files := make(map[string][]byte)
	maps.Copy(files, f.raw)
	for _, r := range f.records {
		name := r.Time.UTC().Format(time.DateOnly) + "/changes-000000-0123456789abcdef-command"
		files[name] = append(files[name], trail.Line(r)...)
	}
	return files
}

func (f *fakeTrail) List(context.Context) (listing trail.Listing, _ error) {
	for name, lines := range f.files() {
		listing.Files = append(listing.Files, trail.File{Name: name, Length: int64(len(lines))})
	}
	return listing, f.err
}

func (f *fakeTrail) Read(_ context.Context, file trail.File) ([]byte, error) {
	return f.files()[file.Name], nil
}

// linkTo returns the target of the link with the given text, or "".
func linkTo(page, text string) string {
	return html.UnescapeString(strings.Join(matches(`href="([^"]*)">`+text, page), ""))
}

func TestAuditLogSaysWhatItLacks(t *testing.T) {
	s := newSite(t, withTokens)
	var v Access
	s.view("/ui/access?n=1000", &v)
	require.Empty(t, v.AuditNotices)
	require.Equal(t, "2026-12-02", v.AuditCoverage.Begins.Format(time.DateOnly))
	require.Contains(t, s.expect(http.StatusOK, "/ui/access?q=nobody"), "The trail begins at 2026-12-02")
	s.requireNotice("/ui/access?view=audit", "Only the newest 100")
	s.trail().err = errors.New("I/O error")
	s.requireNotice("/ui/access?view=audit", "could not be searched: I/O error")
}

func TestAuditLogSaysThatAMachineHasJoinedLater(t *testing.T) {
	s := newSite(t, withTokens)
	files := &fakeTrail{raw: map[string][]byte{
		"2026-12-01/changes-080000-0123456789abcdef-on-reg1": nil,
		"2026-12-05/changes-080000-0123456789abcdef-on-reg2": nil,
		"2026-12-09/changes-080000-0123456789abcdef-on-reg2": nil,
	}}
	s.handler.opt.AuditSearch.Places = func() []trail.Place {
		return []trail.Place{{Source: files, Machine: "reg1"}, {Source: new(fakeTrail), Machine: "reg2"}}
	}
	for _, path := range []string{"/ui/access?view=audit", "/ui/audit/download?q="} {
		require.Contains(t, s.expect(http.StatusOK, path), "One of the machines has no records before 2026-12-05.")
		require.NotContains(t, s.expect(http.StatusOK, path+"&since=2026-12-05"), "One of the machines")
	}
}

func TestAuditSearchContinues(t *testing.T) {
	s := newSite(t, withTokens)
	var rows []int
	for target := "/ui/access?view=audit&since=2026-12-01"; target != ""; {
		page := s.expect(http.StatusOK, target)
		rows = append(rows, strings.Count(page, `<td class="person">`))
		target = linkTo(page, "Continue")
	}
	require.Equal(t, []int{100, 100, 4}, rows)
}

func TestDownloadOfAuditLog(t *testing.T) {
	s := newSite(t, withTokens)
	s.trail().err = errors.New("I/O error")
	target := linkTo(s.expect(http.StatusOK, "/ui/access?q=ci"), "Download")
	actions := make(map[string]int)
	for line := range strings.Lines(s.expect(http.StatusOK, target)) {
		actions[registrytest.Decode[access.Record](t, line).Action]++
	}
	require.Equal(t, map[string]int{"pull": 200, "gap": 2}, actions, "the error and the beginning of the trail are gaps")
	s.people.viewer.Admin = false
	s.expect(http.StatusForbidden, target)
}

func TestMistypedDownloadsOfAuditLogTakeNoSlot(t *testing.T) {
	s := newSite(t, withTokens)
	for range maxAuditDownloads {
		response := registrytest.Record(s.handler, http.MethodGet, "/ui/audit/download?until=yesterday", nil, "Accept", "text/html")
		require.Equal(t, http.StatusBadRequest, response.Code)
	}
	s.expect(http.StatusOK, "/ui/audit/download")
}

func TestPastedSecretIsSearchedByItsID(t *testing.T) {
	s := newSite(t, withTokens)
	token, secret, err := s.handler.opt.Tokens.Create(t.Context(), tokens.Token{For: policy.User{Name: "alice"}})
	require.NoError(t, err)
	s.trail().add(access.Record{Action: "push", Token: token.ID})
	for pasted, want := range map[string]string{secret: token.ID, "push " + secret: "push " + token.ID, secret[:30]: "ellreg_…"} {
		location := "/ui/access?" + url.Values{"view": {"audit"}, "q": {want}}.Encode()
		_, posted, _ := s.post("/ui/audit/search", url.Values{"q": {pasted}, "view": {"audit"}})
		require.Equal(t, location, posted)
		target := "/ui/access?q=" + url.QueryEscape(pasted)
		require.Equal(t, location, registrytest.Record(s.handler, http.MethodGet, target, nil, "Accept", "text/html").Header().Get("Location"))
		var v Access
		s.view(target, &v)
		require.Equal(t, want, v.Search)
		require.Equal(t, strings.Contains(want, token.ID), len(v.Audit) == 1)
	}
}

func TestActivityHasAFilterAndHidesBuildCaches(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead})
	s.trail().add(access.Record{Action: "push", User: "ann", Repository: "shop/app", Tags: []string{"1.0"}, Client: "192.0.2.1", From: "secret/app"})
	s.trail().add(access.Record{Action: "delete", User: "bob", Repository: "shop/web", Tags: []string{"old"}})
	s.trail().add(access.Record{Action: "push", User: "ci", Repository: "shop/app", Tags: []string{"buildcache"}, BuildCache: true})
	for range 2 * shownEvents {
		s.trail().add(access.Record{Action: "push", User: "ci", Repository: "shop/app/cache", Tags: []string{strings.Repeat("a", 64)}})
	}
	s.signIn("lea")
	s.people.viewer.May = func(_, repository string) bool { return strings.HasPrefix(repository, "shop/") }
	for query, want := range map[string]int{
		"": 2, "filter=ANN+pushed": 1, "filter=shop/web:old": 1, "filter=buildcache": 0, "filter=buildcache&caches=1": 1,
		"filter=192.0.2.1": 0, "filter=secret": 0,
	} {
		var v TeamActivity
		s.view("/ui/team/shop/activity?"+query, &v)
		require.Len(t, v.Events, want, query)
	}
	require.Contains(t, s.expect(http.StatusOK, "/ui/team/shop/activity?caches=1"), "shop/app/cache")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/team/shop/activity"), "shop/app/cache")
}

func TestCursorMayHaveAnyTimeZone(t *testing.T) {
	s := newSite(t, withTokens)
	var v Access
	s.view("/ui/access?before="+url.QueryEscape("2001-01-02T00:00:00+24:00"), &v)
	require.Equal(t, "2001-01-01T00:00:00Z", v.AuditCoverage.Before.Format(time.RFC3339))
	s.expect(http.StatusBadRequest, "/ui/access?view=audit&before="+url.QueryEscape("0000-01-01T00:00:00+01:00"))
}

// Each field of a record gets each odd value in turn, on every page that reads the trail.
func TestNoRecordFailsAPage(t *testing.T) {
	s := newSite(t)
	s.withTeams()
	s.createTeam("shop", nil)
	s.people.viewer.ByPassword = true
	image := s.pushVersion("shop/app", "a", "1")
	now := time.Now().UTC()
	replacements := []string{`"time":%s`, `"exception":{"approved":%s}`, `"exception":{"until":%s}`, `"exception":%s`, `"tags":[%s]`, `"changes":[%s]`}
	for field := range reflect.TypeFor[access.Record]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		replacements = append(replacements, `"`+name+`":%s`)
	}
	for _, value := range []string{
		now.Add(24 * time.Hour).Format(`"2006-01-02T15:04:05.999999999+24:00"`), `"0000-01-01T00:00:00+01:00"`, `"9999-12-31T23:59:59-01:00"`,
		`""`, `"sha256:"`, `"sha256-.sig"`, `"../%zz:@\u0000\ud800"`, `null`, `[]`, `{}`, `-1`, `true`,
	} {
		s.trail().raw = make(map[string][]byte)
		for kind, action := range map[trail.Kind]string{trail.Changes: access.Push, trail.Pulls: access.Pull} {
			record := trail.Line(access.Record{Time: now, Action: action, User: "zoe", Repository: "shop/app", Tags: []string{"1"}, Digest: image})
			lines := bytes.Replace(record, []byte(now.Format(`"`+time.RFC3339Nano+`"`)), []byte(value), 1)
			for _, replacement := range replacements { // The last value of a repeated field wins.
				lines = fmt.Appendf(lines, "%s,"+replacement+"}\n", bytes.TrimSuffix(record, []byte("}\n")), value)
			}
			s.trail().raw[fmt.Sprintf("%s/%s-000000-0123456789abcdef-command", now.Format(time.DateOnly), kind)] = append(lines, record...)
		}
		for _, path := range []string{"access?view=audit&q=shop", "audit/download?q=shop", "team/shop/activity", "pulled/shop/app:1", "used/shop/app:1"} {
			for _, accept := range []string{"text/html", "application/json"} {
				status, body := s.get("/ui/"+path, "Accept", accept)
				require.Equal(t, http.StatusOK, status, "%s with %s: %s", path, value, s.log)
				require.Contains(t, body, "zoe", "%s with %s must show the intact records", path, value)
			}
		}
	}
}

// pausedClient blocks the first write of a response until resume is closed.
type pausedClient struct {
	*httptest.ResponseRecorder
	began  func()
	resume chan struct{}
}

func (c pausedClient) Write(p []byte) (int, error) {
	c.began()
	<-c.resume
	return c.ResponseRecorder.Write(p)
}

func TestOnlyAFewDownloadsRunAtOnce(t *testing.T) {
	s := newSite(t, withTokens)
	const target = "/ui/audit/download"
	resume := make(chan struct{})
	var began, ended sync.WaitGroup
	for range maxAuditDownloads {
		began.Add(1)
		client := pausedClient{httptest.NewRecorder(), sync.OnceFunc(began.Done), resume}
		ended.Go(func() { s.handler.ServeHTTP(client, httptest.NewRequest(http.MethodGet, target, nil)) })
	}
	began.Wait()
	s.expect(http.StatusServiceUnavailable, target)
	s.expect(http.StatusOK, "/ui/access?view=audit")
	close(resume)
	ended.Wait()
	s.expect(http.StatusOK, target)
}
