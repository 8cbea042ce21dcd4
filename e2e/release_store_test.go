//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const releaseConfig = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {delete: {enabled: true}, elliptics: {embedded: data, sync: none}}
`

const releasePasswords = "auth: {htpasswd: {realm: r, path: htpasswd}}\n"

const releaseRules = `policy:
  immutable: [{name: releases, repositories: ["**"], tags: ["v*"]}]
  quotas: [{name: shop, prefix: shop, bytes: 1GiB}]
  access:
    - {name: public, repositories: ["library/**"], pull: [anonymous]}
    - {name: shop, repositories: ["shop/**"], push: [bob, "robot:ci"]}
    - {name: owners, repositories: ["**"], push: [alice], delete: [alice]}
    - {name: admins, admin: [alice]}
`

// serve starts a registry with the configuration in a directory.
func (r release) serve(t *testing.T, dir string) *process {
	cmd := exec.Command(program(t, r.program), "serve", "--config", "config.yml", "--listen", "127.0.0.1:"+freePort(t))
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir}
	p, err := launch(t, registryLine, cmd)
	require.NoError(t, err)
	return p
}

// releaseStore is a stopped registry that the earlier release has filled.
type releaseStore struct {
	dir   string
	token string // the secret of robot:ci
	// names replaces the placeholders of requests.txt and commands.txt.
	names *strings.Replacer
	image taggedImage
}

func fillReleaseStore(t *testing.T, r release) *releaseStore {
	s := &releaseStore{dir: configDir(t, releaseConfig), image: newTaggedImage("shop/app", "v1", 1000)}
	p := r.serve(t, s.dir)
	require.NoError(t, s.image.push(p.addr))
	for _, name := range []string{"shop/app:latest", "shop/app:latest", "shop/app:a", "shop/app:b", "shop/app:c", "shop/app:gone", "library/base:1", "secret/app:1"} {
		repository, tag, _ := strings.Cut(name, ":")
		require.NoError(t, newTaggedImage(repository, tag, 1000).push(p.addr))
	}
	_, status := r.run(t, s.dir, "rm", "shop/app:gone", "--config", "config.yml")
	require.Zero(t, status)
	token, status := r.run(t, s.dir, "token", "create", "--for", "robot:ci", "--actions", "pull,push,delete", "--config", "config.yml")
	require.Zero(t, status)
	p.stop()
	s.token = strings.TrimSpace(string(token))
	s.names = strings.NewReplacer("MANIFEST", s.image.digest, "LAYER", s.image.blobs[1].digest, "UNKNOWN", "sha256:"+strings.Repeat("0", 64))
	return s
}

// copyWith returns a directory with a copy of the store, and more configuration.
func (s *releaseStore) copyWith(t *testing.T, config string) string {
	dir := configDir(t, releaseConfig+config)
	must(t, nil, "cp", "-a", filepath.Join(s.dir, "data"), dir)
	return dir
}

// request sends a line of requests.txt as a user.
func (s *releaseStore) request(t *testing.T, p *process, user, line string) registrytest.Response {
	method, rest, _ := strings.Cut(s.names.Replace(line), " ")
	path, body, _ := strings.Cut(rest, " ")
	contentType := "application/json"
	if body == "IMAGE" {
		body, contentType = string(s.image.manifest), manifestType
	}
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	c := p.api(t).Via(&http.Client{Timeout: commandTimeout, CheckRedirect: noRedirects})
	if body != "" {
		c = c.With("Content-Type", contentType)
	}
	switch {
	case body == "HTML":
		c = c.With("Accept", "text/html")
	case strings.HasPrefix(path, "/v2/"):
		c = c.With("Accept", manifestType)
	}
	switch user {
	case "anonymous":
	case "robot:ci":
		c = c.As("robot", s.token)
	default:
		c = c.As(user, "secret")
	}
	return c.Do(method, path, []byte(body))
}

// awaitBackgroundWork waits for the results that a registry computes after its start. Until then,
// some pages have other fields.
func (s *releaseStore) awaitBackgroundWork(t *testing.T, p *process, user string) {
	for _, page := range []struct {
		path, field string
		isFinal     bool // the field marks the final result, instead of a provisional one
	}{
		{"/ui/", `"incomplete"`, false},
		{"/ui/search?q=app", `"pending_repositories": 0`, true},
		{"/ui/image/shop/app:latest", `"base_pending"`, false},
		{"/ui/space", `"read"`, true},
		{"/ui/cluster", `"last_success"`, true},
	} {
		require.Eventually(t, func() bool {
			response := s.request(t, p, user, "GET "+page.path)
			return response.StatusCode != http.StatusOK || !json.Valid(response.Content) || strings.Contains(response.Text(), page.field) == page.isFinal
		}, startTimeout, 50*time.Millisecond, page.path)
	}
}

// compareStores sends requests as several users, and runs commands, on copies of one store.
func compareStores(t *testing.T, earlier release) observer {
	s := fillReleaseStore(t, earlier)
	return func(t *testing.T, r release) behavior {
		b := make(behavior)
		for _, c := range []struct {
			name, config string
			users        []string
		}{
			{"no logins", "", []string{"anonymous"}},
			{"passwords", releasePasswords, []string{"anonymous", "bob", "robot:ci"}},
			{"rules", releasePasswords + releaseRules, []string{"anonymous", "alice", "bob", "robot:ci"}},
		} {
			b.addPermissions(t, c.name, r, s.copyWith(t, c.config), c.users...)
			for _, user := range c.users {
				// A subtest removes its copy, in which the registry reserves half a gigabyte.
				t.Run(c.name+" "+user, func(t *testing.T) {
					p := r.serve(t, s.copyWith(t, c.config))
					s.awaitBackgroundWork(t, p, user)
					for _, line := range inputLines(t, "requests.txt") {
						name := fmt.Sprintf("%s: %s: %s", c.name, user, line)
						response := s.request(t, p, user, line)
						mediaType, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
						b[name] = strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", mediaType))
						b.addFields(name, response.Content)
					}
					p.stop()
				})
			}
		}
		require.Equal(t, "200 "+manifestType, b["rules: robot:ci: GET /v2/shop/app/manifests/v1"])

		dir := s.copyWith(t, releasePasswords+releaseRules)
		for _, line := range inputLines(t, "commands.txt") {
			b.addCommand(t, line, r, dir, append(strings.Fields(s.names.Replace(line)), "--config", "config.yml")...)
		}
		return b
	}
}

// compareCopies imports and follows a registry with patterns that match, and patterns that do not.
func compareCopies(t *testing.T, earlier release) observer {
	source := earlier.serve(t, fillReleaseStore(t, earlier).dir).url("")
	return func(t *testing.T, r release) behavior {
		b := make(behavior)
		for _, selection := range []string{"shop", "shop --tags v*", "shop --tags v* --tags rc-*", "shop --tags rc-*", "shop later"} {
			args := slices.Concat([]string{"import", source}, strings.Fields(selection), []string{"--json", "--config", "config.yml"})
			b.addCommand(t, "import "+selection, r, configDir(t, releaseConfig), args...)
		}
		require.Equal(t, "exit status 0", b["import shop"])

		for _, selection := range []string{`repositories: ["shop/**"]`, `tags: ["v*", "rc-*"]`, `tags: ["rc-*"]`, `repositories: ["shop/**", "later/**"]`} {
			dir := configDir(t, fmt.Sprintf("%sfollow: [{name: hq, url: %q, check: 1s, %s}]\n", releaseConfig, source, selection))
			p := r.serve(t, dir)
			args := []string{"follow", "status", "--json", "--config", "config.yml"}
			name := "follow " + selection
			require.Eventually(t, func() bool {
				out, _ := r.run(t, dir, args...)
				var status struct{ Sources []struct{ State string } }
				if json.Unmarshal(out, &status) == nil && len(status.Sources) == 1 {
					b[name+": state"] = status.Sources[0].State
				}
				return !slices.Contains([]string{"", "not running", "catching up"}, b[name+": state"])
			}, commandTimeout, 200*time.Millisecond, name)
			b.addCommand(t, name, r, dir, args...)
			p.stop()
		}
		return b
	}
}
