package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const dailyConfig = `log: {level: error, accesslog: {disabled: true}, audit: DIR/audit.log}
auth:
  htpasswd: {realm: test, path: DIR/users}
  oidc: [{name: sso, issuer: "ISSUER", audience: registry, ca: DIR/ca.pem}]
mirror: {registries: [{name: docker.io, url: "UPSTREAM"}]}
notifications: {endpoints: [{name: test, url: "WEBHOOK", timeout: 1m}]}
policy:
  access:
    - {name: all, repositories: ["**"], push: [root], delete: [root]}
    - {name: operators, admin: [root, operator]}
    - {name: public, repositories: ["public/**"], pull: [anonymous]}
    - name: team
      repositories: ["shop/**", "copy/**", "docker.io/**"]
      pull: [reader, cleaner]
      push: [writer, "robot:ci", "sso:ann"]
      delete: [cleaner, "robot:ci", "sso:ann"]
  immutable: [{name: releases, repositories: [shop/app], tags: ["v*"]}]
  quotas: [{name: shop, prefix: shop, bytes: 1MiB}]
`

func newDailySite(t *testing.T, machines int) *clitest.DailySite {
	s := &clitest.DailySite{Dir: t.TempDir(), Issuer: oidctest.Start(t, "")}
	filetest.Write(t, filepath.Join(s.Dir, "users"), clitest.UsersWith(t, clitest.WorldPassword, "root", "operator", "reader", "writer", "cleaner"))
	filetest.Write(t, filepath.Join(s.Dir, "ca.pem"), s.Issuer.PEM)
	hub := clitest.Upstream(t, func(p *clitest.Pusher) { p.Image("library/alpine", "3", "", "alpine", nil) })
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		events, _ := io.ReadAll(r.Body)
		s.DeleteEvents.Add(int64(bytes.Count(events, []byte(`"delete"`))))
	}))
	t.Cleanup(webhook.Close)
	storage := []string{"embedded: DATA, sync: none"}
	if machines > 1 {
		storage = clitest.ClusterKeys(t, machines)
	}
	sections := strings.NewReplacer("DIR", s.Dir, "ISSUER", s.Issuer.URL, "UPSTREAM", hub, "WEBHOOK", webhook.URL).Replace(dailyConfig)
	s.Member = clitest.StartMembers(t, sections, storage...)[machines-1]
	clitest.WithImageStore(t, s.Data, time.Now, nil, s.Fill)
	require.Zero(t, s.Locally("mirror pull docker.io/alpine:3").Status)
	return s
}

// incidental matches the times, the actors, and the tokens, which differ between two registries.
var incidental = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z|\((rm|undelete|repository rm|token create)\)|\broot\b|ellreg_\w+|\b[0-9a-f]{16}\b`)

func essence(r clitest.Result) string {
	text := incidental.ReplaceAllString(fmt.Sprintf("%d\n%s\n%s", r.Status, r.Out, r.ErrOut), "X")
	text = regexp.MustCompile(`elliptics-registry | (--config |http://)[^\s"]+`).ReplaceAllString(text, "") // in suggested commands
	text = regexp.MustCompile(`audit trail on the disk: .*\n`).ReplaceAllString(text, "")                   // Only requests have addresses and logins.
	return regexp.MustCompile(` +`).ReplaceAllString(text, " ")
}

// dailySteps holds commands with their exit status, and a part of their output.
var dailySteps = []struct {
	line   string
	status int
	want   string
}{
	{"ls URL", 0, "docker.io/library/alpine"},
	{"ls URL shop/ --json", 0, "shop/web"},
	{"ls URL shop/app:a --json", 0, "anna"},
	{"ls URL docker.io/alpine", 0, "sha256:"},
	{"ls URL missing", 1, "unknown repository"},
	{"ls URL shop/app:missing", 1, "unknown tag"},
	{"ls URL shop/app --untagged", 0, "linux/arm64"},
	{"ls URL shop/app --untagged --json", 0, `"spared": "recent"`},
	{"ls URL docker.io/alpine --untagged --json", 0, `"images": []`},
	{"ls URL missing --untagged", 1, "unknown repository"},
	{"du URL shop --unique", 0, "untagged images: 4"},
	{"du URL shop --json", 0, "max_bytes"},
	{"du URL", 0, "mirrored from"},
	{"du URL missing", 1, "unknown repository"},
	{"history URL shop/app:latest@SHORT --json", 0, "there"},
	{"history URL shop/app", 2, "names no tag"},
	{"rm URL shop/app:a shop/app:b shop/app:latest --dry-run", 0, "would remove image"},
	{"rm URL shop/app:missing shop/app:a shop/app:v1 --json", 1, "releases"},
	{"rm URL shop/app:missing shop/app@sha256:0000000 shop/app:b", 2, "no known digest"},
	{"undelete URL shop/app:a", 0, "restored tag a"},
	{"history URL shop/app:a", 0, "(deleted)"},
	{"rm URL shop/app@SHORT", 0, "removed image"},
	{"undelete URL shop/app@HEX --json", 0, "until"},
	{"undelete URL shop/app@FULL --json", 1, "nothing to restore"},
	{"undelete URL public/base:1 --dry-run", 0, "would move back"},
	{"undelete URL public/base:1", 0, "moved back"},
	{"rm URL shop/web:1 --dry-run", 0, "runs in production"},
	{"rm URL docker.io/alpine:3", 0, "mirror block docker.io/library/alpine:3"},
	{"rm URL copy/app:1", 1, "follow promote"},
	{"rm URL copy/app --untagged --dry-run", 1, "follow promote"},
	{"rm URL copy/app --untagged --json", 1, "follow promote"},
	{"repository rm URL copy/app", 1, "follow promote"},
	{"repository rm URL shop/app --json", 1, "releases"},
	{"repository rm URL shop/web --dry-run", 0, "would remove tag 1"},
	{"rm URL shop/web:1 --dry-run", 0, "needs --yes"},
	{"rm URL public/base:1 shop/web:1", 2, "running, so nothing was removed"},
	{"repository rm URL shop/web --dry-run", 0, "needs --yes"},
	{"repository rm URL shop/web --json", 2, "shop/web is running, so nothing was removed"},
	{"repository rm URL shop/web --yes", 0, "runs in production"},
	{"undelete URL shop/web --quiet", 0, ""},
	{"rm URL shop/app --untagged --free --dry-run", 0, "would remove 2 untagged images"},
	{"rm URL shop/app --untagged", 0, "kept 1 untagged image"},
	{"rm URL shop/app:missing --free --yes", 1, "unknown tag"},
	{"undelete URL shop/app --untagged", 0, "restored 2 untagged images"},
	{"rm URL public/base:1 --free", 1, "has no quota"},
	{"rm URL shop/app --untagged --free", 2, "it needs --yes"},
	{"rm URL shop/app --untagged --free --yes --json", 0, "become permanent"},
	{"undelete URL shop/app --untagged --json", 1, "nothing to restore"},
	{"rm URL shop --untagged --free --yes", 0, "no repository named shop has images"},
	{"rm URL shop/app --free --yes", 0, `quota "shop"`},
	{"rm URL shop/app --free --yes", 0, "for 1 untagged image"},
	{"token create URL --for robot:ci --name ci --actions pull,scan --repositories shop/** --expires 12h --json", 0, "expires_soon"},
	{"token create URL --for root --expires 5000d", 0, "it expires at"},
	{"token create URL --for robot:ci --actions fly", 2, "unknown action"},
	{"dismiss URL backup-dropped:5f0c9a4e", 0, "is dismissed"},
	{"dismiss URL backup-dropped:5f0c9a4e --undo", 0, "no longer"},
	{"dismiss URL backup-dropped:5f0c9a4e --undo", 1, "was not dismissed"},
}

func TestDailyCommandsAreTheSameByURL(t *testing.T) {
	longtest.Skip(t)
	for _, machines := range []int{1, 3} {
		t.Run(cli.Plural(machines, "machine"), func(t *testing.T) {
			if machines > 1 && testing.Short() {
				t.Skip("it starts six registries")
			}
			local, remote := newDailySite(t, machines), newDailySite(t, machines)
			before := local.Stored()
			for _, step := range dailySteps {
				want := local.Locally(step.line)
				require.Equal(t, step.status, want.Status, "%s: %s", step.line, want.ErrOut)
				assert.Contains(t, want.Out+want.ErrOut, step.want, step.line)
				assert.Equal(t, essence(want), essence(remote.Remotely("root:"+clitest.WorldPassword, step.line)), step.line)
				if strings.Contains(step.line, "rm ") || strings.HasPrefix(step.line, "undelete") {
					if !strings.Contains(step.line, "--dry-run") {
						before = local.Stored()
					}
					require.Equal(t, before, remote.Stored(), step.line)
				}
			}
			require.Eventually(t, func() bool { return remote.DeleteEvents.Load() > 0 }, time.Minute, 10*time.Millisecond)
			for _, action := range []string{"token create", "dismiss"} {
				local.AwaitAudit(`"action":"` + action + `"`)
				remote.AwaitAudit(`"action":"` + action + `","user":"root","client":"127.0.0.1"`)
			}
		})
	}
}

// callUI requests a path below /ui/: with POST if there is a JSON body, and otherwise with GET.
func callUI(c registrytest.Client, path, body string) registrytest.Response {
	if body == "" {
		return c.Do(http.MethodGet, "/ui/"+path, nil)
	}
	return c.Do(http.MethodPost, "/ui/"+path, []byte(body), "Content-Type", "application/json")
}

func TestDailyRoutesWithEveryLogin(t *testing.T) {
	longtest.Skip(t)
	s := newDailySite(t, 3)
	anonymous := s.API()
	basic := anonymous.As
	secret := func(flags string) string { return strings.TrimSpace(s.Locally("token create " + flags).Out) }
	bearer := func(token string) registrytest.Client { return anonymous.With("Authorization", "Bearer "+token) }
	revoked := secret("--for root")
	require.Zero(t, s.Locally("token revoke "+revoked).Status)
	signedIn := callUI(anonymous, "login", `{"name": "cleaner", "password": "`+clitest.WorldPassword+`"}`)
	cookie, _, _ := strings.Cut(signedIn.Header.Get("Set-Cookie"), ";")
	idToken := s.Issuer.Token(oidctest.Claims{"iss": s.Issuer.URL, "aud": "registry", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix()})
	issued := s.Get("/v2/token?scope=repository:public/base:pull", "").Text()
	logins := map[string]struct {
		client registrytest.Client
		may    string
	}{
		"anonymous":             {anonymous, ""},
		"wrong password":        {basic("nobody", "wrong"), ""},
		"revoked token":         {bearer(revoked), ""},
		"token of /v2/":         {bearer(registrytest.Decode[struct{ Token string }](t, []byte(issued)).Token), ""},
		"token of another team": {bearer(secret("--for root --repositories private/**")), ""},
		"only admin":            {basic("operator", clitest.WorldPassword), "measure admin"},
		"reader":                {basic("reader", clitest.WorldPassword), "measure pull"},
		"writer":                {basic("writer", clitest.WorldPassword), "measure pull"},
		"token for pulls":       {bearer(secret("--for root --actions pull")), "measure pull"},
		"session":               {anonymous.With("Cookie", cookie), "measure pull delete"},
		"robot":                 {basic("robot", secret("--for robot:ci")), "measure pull delete restore"},
		"ID token":              {basic("ann", idToken), "measure pull delete restore"},
		"personal token":        {bearer(secret("--for root")), "measure pull delete restore admin"},
		"password":              {basic("root", clitest.WorldPassword), "measure pull delete restore admin"},
	}
	routes := []struct{ needs, path, body string }{
		{"pull", "commands/name?repository=NAME", ""},
		{"pull", "commands/ls?within=NAME", ""},
		{"pull", "commands/history?image=NAME:TAG", ""},
		{"pull", "untagged/NAME", ""},
		{"measure", "commands/du?within=NAME", ""},
		{"delete", "commands/rm", `{"image": "NAME:TAG", "dry_run": true}`},
		{"delete", "commands/repository-rm", `{"repository": "NAME", "dry_run": true}`},
		{"delete", "untagged/delete", `{"repository": "NAME"}`},
		{"restore", "commands/undelete", `{"image": "NAME:TAG", "dry_run": true}`},
		{"restore", "untagged/restore", `{"repository": "NAME"}`},
		{"restore", "commands/free", `{"repository": "NAME"}`},
		{"admin", "dismiss", `{"id": "backup-dropped:5f0c9a4e"}`},
	}
	for repository, tag := range map[string]string{"shop/app": "latest", "copy/app": "1", "docker.io/library/alpine": "3"} {
		fill := strings.NewReplacer("NAME", repository, "TAG", tag).Replace
		for name, login := range logins {
			for _, route := range routes {
				want := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}
				if strings.Contains(login.may, route.needs) {
					want = []int{http.StatusOK, http.StatusConflict}
				}
				status := callUI(login.client, fill(route.path), fill(route.body)).StatusCode
				assert.Contains(t, want, status, "%s: %s in %s", name, route.path, repository)
			}
		}
	}
	s.AwaitAudit(`"action":"delete","denied":true,"user":"writer"`)
	s.AwaitAudit(`"action":"dismiss","denied":true,"user":"reader"`)
}

func TestRemoteCommandsStayWithinTheirLogin(t *testing.T) {
	longtest.Skip(t)
	s := newDailySite(t, 1)
	const cleaner = "cleaner:" + clitest.WorldPassword
	require.Equal(t, clitest.Result{Out: "REPOSITORY\npublic/base\n"}, s.Remotely("", "ls URL"))
	require.Contains(t, s.Remotely("", "ls URL shop/app").Message(t), "docker login")
	require.Equal(t, s.Locally("du shop --json"), s.Remotely("writer:"+clitest.WorldPassword, "du URL shop --json"))
	space := registrytest.Decode[imageadmin.SpaceReport](t, s.Remotely("", "du URL --unique --json").Out)
	require.Len(t, space.Repositories, 1)
	require.Equal(t, space.Total.Bytes, space.Repositories[0].Unique, "hidden repositories have the same layers")

	before := s.Stored()
	for _, line := range []string{"ls URL NAME", "ls URL NAME/app:1", "du URL NAME", "history URL NAME/app:1", "rm URL shop/app:a NAME/app:1"} {
		hidden := s.Remotely(cleaner, strings.Replace(line, "NAME", "private", 1))
		require.Equal(t, cli.StatusProblems, hidden.Status, line)
		hidden.ErrOut = strings.Replace(hidden.ErrOut, "private", "missing", 1)
		require.Equal(t, s.Remotely(cleaner, strings.Replace(line, "NAME", "missing", 1)), hidden)
	}
	for line, want := range map[string]string{
		"rm URL shop/app:a public/base:1":            "may not delete",
		"rm URL shop/app:a --free":                   "nothing was removed",
		"rm URL shop/app:a --free --dry-run":         "nothing was removed",
		"undelete URL shop/app:latest":               "may not undelete",
		"token create URL --for robot:ci":            "admin permission",
		"undelete URL shop/app --untagged --dry-run": "does not work with a URL",
	} {
		s.Remotely(cleaner, line).ExpectError(t, cli.StatusUsage, want)
	}
	require.Equal(t, before, s.Stored())
	require.Contains(t, s.Remotely("root:"+clitest.WorldPassword, "token create URL --for reader").Message(t), "another user")
}
