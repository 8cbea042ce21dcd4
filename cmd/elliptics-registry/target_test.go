package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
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

// dailySite is a registry with pushed, overwritten, running, mirrored, and followed images.
type dailySite struct {
	*testMember
	dir          string
	issuer       *oidctest.Issuer
	overwritten  digest.Digest
	deleteEvents atomic.Int64
}

func newDailySite(t *testing.T, machines int) *dailySite {
	s := &dailySite{dir: t.TempDir(), issuer: oidctest.Start(t, "")}
	filetest.Write(t, filepath.Join(s.dir, "users"), usersWith(t, worldPassword, "root", "operator", "reader", "writer", "cleaner"))
	filetest.Write(t, filepath.Join(s.dir, "ca.pem"), s.issuer.PEM)
	hub := upstream(t, func(p *pusher) { p.image("library/alpine", "3", "", "alpine", nil) })
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		events, _ := io.ReadAll(r.Body)
		s.deleteEvents.Add(int64(bytes.Count(events, []byte(`"delete"`))))
	}))
	t.Cleanup(webhook.Close)
	storage := []string{"embedded: DATA, sync: none"}
	if machines > 1 {
		storage = clusterKeys(t, machines)
	}
	sections := strings.NewReplacer("DIR", s.dir, "ISSUER", s.issuer.URL, "UPSTREAM", hub, "WEBHOOK", webhook.URL).Replace(dailyConfig)
	s.testMember = startMembers(t, sections, storage...)[machines-1]
	withImageStore(t, s.data, time.Now, nil, s.fill)
	require.Zero(t, s.locally("mirror pull docker.io/alpine:3").status)
	return s
}

func (s *dailySite) fill(store *images.Store) {
	p := &pusher{t: s.t, store: store}
	s.overwritten = p.image("shop/app", "latest", "anna", "first", nil).Digest
	platform := p.image("shop/app", "", "anna", "second", nil)
	platform.Platform = &v1.Platform{OS: "linux", Architecture: "arm64"}
	index := p.put("shop/app", "latest", "anna", registrytest.IndexOf(platform))
	p.image("shop/app", "", "anna", "a signature", &index)
	for _, tag := range []string{"latest", "a", "b"} {
		p.image("shop/app", tag, "anna", "third", nil)
	}
	p.image("shop/app", "v1", "anna", "a release", nil)
	p.image("shop/app", "", "anna", "still being pushed", nil)
	for _, repository := range []string{"shop/web", "public/base", "private/app", "copy/app"} {
		p.image(repository, "1", "anna", "old", nil)
		p.image(repository, "1", "anna", "new", nil)
	}
	ctx := s.t.Context()
	require.NoError(s.t, store.SetOwner(ctx, "copy/app", images.Owner{Source: "hq", URL: "https://hq.test", Repository: "app"}))
	report := running.Report{Environment: "production", Images: []running.Image{{Repository: "shop/web", Reference: "1"}}}
	require.NoError(s.t, running.Replace(ctx, store, report))
}

func (s *dailySite) args(line, address string) []string {
	return strings.Fields(strings.NewReplacer("URL", address, "FULL", string(s.overwritten), "HEX", s.overwritten.Encoded()[:12], "SHORT", cli.ShortDigest(s.overwritten)).Replace(line))
}

func (s *dailySite) locally(line string) result {
	return runCommand(s.t, append(s.args(line, ""), "--config", s.config)...)
}

// remotely runs a command after "docker login" with USER:PASSWORD, or without a login for "".
func (s *dailySite) remotely(login, line string) result {
	s.t.Setenv("DOCKER_CONFIG", s.dir)
	filetest.Write(s.t, filepath.Join(s.dir, "config.json"), dockerConfig(s.base, login))
	return runCommand(s.t, s.args(line, s.base)...)
}

// incidental matches the times, the actors, and the tokens, which differ between two registries.
var incidental = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z|\((rm|undelete|repository rm|token create)\)|\broot\b|ellreg_\w+|\b[0-9a-f]{16}\b`)

func essence(r result) string {
	text := incidental.ReplaceAllString(fmt.Sprintf("%d\n%s\n%s", r.status, r.out, r.errOut), "X")
	text = regexp.MustCompile(`elliptics-registry | (--config |http://)[^\s"]+`).ReplaceAllString(text, "") // in suggested commands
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
	{"repository rm URL shop/web", 0, "runs in production"},
	{"undelete URL shop/web --quiet", 0, ""},
	{"rm URL shop/app --untagged --free --dry-run", 0, "would remove 2 untagged images"},
	{"rm URL shop/app --untagged", 0, "kept 1 untagged image"},
	{"rm URL shop/app:missing --free", 1, "unknown tag"},
	{"undelete URL shop/app --untagged", 0, "restored 2 untagged images"},
	{"rm URL public/base:1 --free", 1, "has no quota"},
	{"rm URL shop/app --untagged --free --json", 0, "become permanent"},
	{"undelete URL shop/app --untagged --json", 1, "nothing to restore"},
	{"rm URL shop --untagged --free", 0, "no repository named shop has images"},
	{"rm URL shop/app --free", 0, `quota "shop"`},
	{"rm URL shop/app --free", 0, "for 1 untagged image"},
	{"token create URL --for robot:ci --name ci --actions pull,scan --repositories shop/** --expires 12h --json", 0, "expires_soon"},
	{"token create URL --for root --expires 5000d", 0, "it expires at"},
	{"token create URL --for robot:ci --actions fly", 2, "unknown action"},
	{"dismiss URL backup-dropped:5f0c9a4e", 0, "is dismissed"},
	{"dismiss URL backup-dropped:5f0c9a4e --undo", 0, "no longer"},
	{"dismiss URL backup-dropped:5f0c9a4e --undo", 1, "was not dismissed"},
}

// stored returns all tags and manifests.
func (s *dailySite) stored() (names []string) {
	withImageStore(s.t, s.data, time.Now, nil, func(store *images.Store) {
		repositories, _, err := store.Repositories(s.t.Context(), "", 100)
		require.NoError(s.t, err)
		for _, repository := range repositories {
			manifests, tags, err := store.DB().Lists(s.t.Context(), repository)
			require.NoError(s.t, err)
			digests, _ := manifests.Names("", 100)
			names = append(names, fmt.Sprint(repository, digests))
			tagNames, _ := tags.Names("", 100)
			for _, name := range tagNames {
				tag, err := store.Tag(s.t.Context(), repository, name)
				require.NoError(s.t, err)
				names = append(names, images.Name(repository, name, tag.Digest))
			}
		}
	})
	return names
}

func TestDailyCommandsAreTheSameByURL(t *testing.T) {
	longtest.Skip(t)
	for _, machines := range []int{1, 3} {
		t.Run(cli.Plural(machines, "machine"), func(t *testing.T) {
			if machines > 1 && testing.Short() {
				t.Skip("it starts six registries")
			}
			local, remote := newDailySite(t, machines), newDailySite(t, machines)
			before := local.stored()
			for _, step := range dailySteps {
				want := local.locally(step.line)
				require.Equal(t, step.status, want.status, "%s: %s", step.line, want.errOut)
				assert.Contains(t, want.out+want.errOut, step.want, step.line)
				assert.Equal(t, essence(want), essence(remote.remotely("root:"+worldPassword, step.line)), step.line)
				if strings.Contains(step.line, "rm ") || strings.HasPrefix(step.line, "undelete") {
					if !strings.Contains(step.line, "--dry-run") {
						before = local.stored()
					}
					require.Equal(t, before, remote.stored(), step.line)
				}
			}
			require.Eventually(t, func() bool { return remote.deleteEvents.Load() > 0 }, time.Minute, 10*time.Millisecond)
			for _, action := range []string{"token create", "dismiss"} {
				local.awaitAudit(`"action":"` + action + `"`)
				remote.awaitAudit(`"action":"` + action + `","user":"root","client":"127.0.0.1"`)
			}
		})
	}
}

func (s *dailySite) awaitAudit(text string) {
	require.Eventually(s.t, func() bool {
		log, err := os.ReadFile(filepath.Join(s.dir, "audit.log"))
		return err == nil && strings.Contains(string(log), text)
	}, time.Minute, 10*time.Millisecond, text)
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
	anonymous := s.api()
	basic := anonymous.As
	secret := func(flags string) string { return strings.TrimSpace(s.locally("token create " + flags).out) }
	bearer := func(token string) registrytest.Client { return anonymous.With("Authorization", "Bearer "+token) }
	revoked := secret("--for root")
	require.Zero(t, s.locally("token revoke "+revoked).status)
	signedIn := callUI(anonymous, "login", `{"name": "cleaner", "password": "`+worldPassword+`"}`)
	cookie, _, _ := strings.Cut(signedIn.Header.Get("Set-Cookie"), ";")
	idToken := s.issuer.Token(oidctest.Claims{"iss": s.issuer.URL, "aud": "registry", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix()})
	issued := s.get("/v2/token?scope=repository:public/base:pull", "").Text()
	logins := map[string]struct {
		client registrytest.Client
		may    string
	}{
		"anonymous":             {anonymous, ""},
		"wrong password":        {basic("nobody", "wrong"), ""},
		"revoked token":         {bearer(revoked), ""},
		"token of /v2/":         {bearer(registrytest.Decode[struct{ Token string }](t, []byte(issued)).Token), ""},
		"token of another team": {bearer(secret("--for root --repositories private/**")), ""},
		"only admin":            {basic("operator", worldPassword), "measure admin"},
		"reader":                {basic("reader", worldPassword), "measure pull"},
		"writer":                {basic("writer", worldPassword), "measure pull"},
		"token for pulls":       {bearer(secret("--for root --actions pull")), "measure pull"},
		"session":               {anonymous.With("Cookie", cookie), "measure pull delete"},
		"robot":                 {basic("robot", secret("--for robot:ci")), "measure pull delete restore"},
		"ID token":              {basic("ann", idToken), "measure pull delete restore"},
		"personal token":        {bearer(secret("--for root")), "measure pull delete restore admin"},
		"password":              {basic("root", worldPassword), "measure pull delete restore admin"},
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
	s.awaitAudit(`"action":"delete","denied":true,"user":"writer"`)
	s.awaitAudit(`"action":"dismiss","denied":true,"user":"reader"`)
}

func TestRemoteCommandsStayWithinTheirLogin(t *testing.T) {
	longtest.Skip(t)
	s := newDailySite(t, 1)
	const cleaner = "cleaner:" + worldPassword
	require.Equal(t, result{out: "REPOSITORY\npublic/base\n"}, s.remotely("", "ls URL"))
	require.Contains(t, s.remotely("", "ls URL shop/app").message(t), "docker login")
	require.Equal(t, s.locally("du shop --json"), s.remotely("writer:"+worldPassword, "du URL shop --json"))
	space := registrytest.Decode[imageadmin.SpaceReport](t, s.remotely("", "du URL --unique --json").out)
	require.Len(t, space.Repositories, 1)
	require.Equal(t, space.Total.Bytes, space.Repositories[0].Unique, "hidden repositories have the same layers")

	before := s.stored()
	for _, line := range []string{"ls URL NAME", "ls URL NAME/app:1", "du URL NAME", "history URL NAME/app:1", "rm URL shop/app:a NAME/app:1"} {
		hidden := s.remotely(cleaner, strings.Replace(line, "NAME", "private", 1))
		require.Equal(t, cli.StatusProblems, hidden.status, line)
		hidden.errOut = strings.Replace(hidden.errOut, "private", "missing", 1)
		require.Equal(t, s.remotely(cleaner, strings.Replace(line, "NAME", "missing", 1)), hidden)
	}
	for line, want := range map[string]string{
		"rm URL shop/app:a public/base:1":            "may not delete",
		"rm URL shop/app:a --free":                   "nothing was removed",
		"rm URL shop/app:a --free --dry-run":         "nothing was removed",
		"undelete URL shop/app:latest":               "may not undelete",
		"token create URL --for robot:ci":            "admin permission",
		"undelete URL shop/app --untagged --dry-run": "does not work with a URL",
	} {
		s.remotely(cleaner, line).expectError(t, cli.StatusUsage, want)
	}
	require.Equal(t, before, s.stored())
	require.Contains(t, s.remotely("root:"+worldPassword, "token create URL --for reader").message(t), "another user")
}
