package server_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// modelRules are the access rules under test. mayInModel reimplements them in Go.
const modelRules = `
auth: {htpasswd: {realm: test, path: %s}}
policy:
  groups: {leads: [lead]}
  access:
    - {name: public, repositories: ["public/**"], pull: [anonymous], push: ["group:leads"]}
    - {name: shop, repositories: ["shop/*"], pull: [alice, bob], push: [alice], delete: ["group:leads"]}
    - {name: home, repositories: ["home/{user}/**"], push: [users], delete: [users]}
    - {name: local, repositories: ["local"], pull: ["*"]}
    - {name: everything, repositories: ["**"], push: [root], delete: [root]}
`

func mayInModel(user, repository, action string) bool {
	within := func(prefix string) bool {
		return repository == prefix || strings.HasPrefix(repository, prefix+"/")
	}
	switch {
	case user == "root", slices.Contains([]string{"alice", "bob", "lead", "public", "shop"}, user) && within("home/"+user):
		return true
	case within("public"):
		return action == "pull" || action == "push" && user == "lead"
	case strings.HasPrefix(repository, "shop/") && strings.Count(repository, "/") == 1:
		return action == "pull" && (user == "alice" || user == "bob") || action == "push" && user == "alice" || action == "delete" && user == "lead"
	case repository == "local":
		return action == "pull" && user != "" && user != "a/b" // * does not match a slash
	}
	return false
}

var modelUsers = []string{"", "alice", "bob", "lead", "Bob", "*", "..", "a/b", "public", "shop"}

// accessModel tracks the registry's contents from its responses.
type accessModel struct {
	t        *testing.T
	url      string
	registry *running
	r        *rand.Rand
	names    []string                   // the repository names
	manifest map[string]string          // the digest of each repository's image
	layers   map[string]map[string]bool // for each repository, the repositories whose layer it has
	setBy    []string                   // the users who tried to set the tags t0, t1, …
	granted  int
}

// TestAccessModel sends unusual requests: names in upper case, percent-encoded, or with "..", "*",
// and {user}, and mounts from any repository. No user can read, change, or delete more than the
// model allows, and everything that the model allows works.
func TestAccessModel(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	for seed := range seedtest.Range(t, 21, 1) {
		playAccess(t, seed)
	}
}

func playAccess(t *testing.T, seed uint64) {
	more := fmt.Sprintf(modelRules, passwords(t, append(modelUsers[1:], "root")...))
	registry := configFile{more: more}.start(t)
	m := &accessModel{
		t: t, url: registry.url, registry: registry, r: rand.New(rand.NewPCG(seed, 10000)),
		names:    []string{"public/app", "shop/app", "shop/app/below", "home/alice/app", "home/bob/app", "home/shop", "local", "other", "publicity", "v2/public"},
		manifest: make(map[string]string), layers: make(map[string]map[string]bool),
	}
	for _, name := range m.names {
		m.manifest[name] = pushImage(t, m.url, "root", name, "v1")
		m.layers[name] = map[string]bool{name: true}
	}
	n := 10_000
	for range n {
		m.request()
	}
	require.Greater(t, m.granted, n/20, "the model allows something")
	set := 0
	names, _ := catalog(t, m.url, "root", "?n=10000")
	for _, name := range names {
		var list struct{ Tags []string }
		as(t, "root").GetJSON(m.url+"/v2/"+name+"/tags/list", &list)
		for _, tag := range list.Tags {
			var i int
			if _, err := fmt.Sscanf(tag, "t%d", &i); err == nil {
				set++
				require.True(t, mayInModel(m.setBy[i], name, "push"), "%q has set %s:%s", m.setBy[i], name, tag)
			}
		}
	}
	require.NotZero(t, set)
}

func one[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// disguised returns either the name itself, or a variant that the registry might confuse with the
// name.
func (m *accessModel) disguised(name string) string {
	at := m.r.IntN(len(name))
	switch m.r.IntN(14) {
	case 0:
		return name[:at] + strings.ToUpper(name[at:at+1]) + name[at+1:]
	case 1:
		return name[:at] + fmt.Sprintf("%%%02x", name[at]) + name[at+1:]
	case 2:
		return strings.ReplaceAll(name, "/", "%2F")
	case 3:
		return one(m.r, "public/../", "public/%2e%2e/", "./", "public/..%2f") + name
	case 4:
		return strings.Replace(name, "/", one(m.r, "//", "/./", "/%00", "%5c"), 1)
	case 5:
		return one(m.r, "*", "**", "public/*", "shop/*", "home/*", "home/{user}/app", "home/%2A/app", "{public,shop}/app")
	case 6:
		return name + one(m.r, "/below", "-2", ".", "/", "%3Fx", ";public", "%0a")
	}
	return name
}

// request sends a random request and checks the response.
func (m *accessModel) request() {
	user, name := one(m.r, modelUsers...), one(m.r, m.names...)
	of := one(m.r, m.names[:10]...) // the repository whose content is requested
	path, from := m.disguised(name), m.disguised(of)
	layer := digestOf([]byte(of))
	method, action, rest, body := "GET", "pull", "", ""
	switch m.r.IntN(7) {
	case 0:
		rest = "/manifests/" + one(m.r, "v1", m.manifest[of])
	case 1:
		rest = "/blobs/" + layer
	case 2:
		rest = one(m.r, "/tags/list", "/referrers/"+layer)
	case 3:
		method, action = "POST", "push"
		rest = "/blobs/uploads/?mount=" + layer + one(m.r, "", "&from="+url.QueryEscape(of), "&from="+url.QueryEscape(from), "&from="+url.QueryEscape(of)+"&from=public/app")
	case 4:
		method, action = "PUT", "push"
		rest, body = fmt.Sprint("/manifests/t", len(m.setBy)), index
		m.setBy = append(m.setBy, user)
	case 5:
		method, action, rest = "DELETE", "delete", "/manifests/"+one(m.r, "v1", "missing")
	case 6:
		path, rest = "_catalog", one(m.r, "", "?n=1", "?n=3&last=public")
	}
	r, err := http.NewRequest(method, m.url, strings.NewReader(body))
	require.NoError(m.t, err)
	r.URL.Opaque = "/v2/" + path + rest // sent without normalization
	r.Header.Set("Content-Type", "application/vnd.oci.image.index.v1+json")
	if user != "" {
		r.SetBasicAuth(user, secrettest.Password(user))
	}
	resp := m.serve(r)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	require.NoError(m.t, err)
	what := fmt.Sprintf("%s %s by %q: %s %s", method, r.URL.Opaque, user, resp.Status, answer)
	require.Less(m.t, resp.StatusCode, 500, what)
	if path == name {
		refused := resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden
		require.Equal(m.t, !mayInModel(user, name, action), refused, what)
	}
	if resp.StatusCode >= 300 {
		return
	}
	m.granted++
	switch {
	case path == "_catalog":
		list := registrytest.Decode[struct{ Repositories []string }](m.t, answer)
		for _, name := range list.Repositories {
			require.True(m.t, mayInModel(user, name, "pull"), what)
		}
	case method == "DELETE":
		m.deleted(user, what)
	case method == "POST" && resp.StatusCode == http.StatusCreated:
		m.mounted(user, of, strings.TrimPrefix(resp.Header.Get("Location"), m.url), what)
	case method == "GET":
		m.read(user, resp.Header.Get("Docker-Content-Digest"), string(answer), what)
	}
}

// serve passes a request to the registry's handler, because a connection would cost more than the
// request itself. The request is encoded and parsed again, so that the handler sees the same URL as
// on a connection.
func (m *accessModel) serve(r *http.Request) *http.Response {
	var encoded bytes.Buffer
	require.NoError(m.t, r.Write(&encoded))
	received, err := http.ReadRequest(bufio.NewReaderSize(&encoded, encoded.Len()))
	require.NoError(m.t, err)
	received.RemoteAddr = "127.0.0.1:1234"
	w := httptest.NewRecorder()
	m.registry.Handler().ServeHTTP(w, received.WithContext(context.WithValue(m.t.Context(), http.LocalAddrContextKey, m.registry.Addr())))
	return w.Result()
}

// deleted finds the repository whose image was deleted, and restores the image.
func (m *accessModel) deleted(user, what string) {
	for _, name := range m.names[:10] {
		if resp := as(m.t, "root").Do("HEAD", m.url+"/v2/"+name+"/manifests/v1", nil); resp.StatusCode == http.StatusNotFound {
			require.True(m.t, mayInModel(user, name, "delete"), what)
			pushImage(m.t, m.url, "root", name, "v1")
		}
	}
}

// mounted checks that the user was allowed to mount a layer.
func (m *accessModel) mounted(user, of, location, what string) {
	target, _, ok := strings.Cut(strings.TrimPrefix(location, "/v2/"), "/blobs/")
	require.True(m.t, ok && mayInModel(user, target, "push"), what)
	require.True(m.t, m.readable(user, of), what)
	if m.layers[target] == nil {
		m.layers[target] = make(map[string]bool)
		m.names = append(m.names, target)
	}
	m.layers[target][of] = true
}

// readable reports whether a layer is in any repository that the user may pull from.
func (m *accessModel) readable(user, of string) bool {
	return slices.ContainsFunc(m.names, func(name string) bool { return m.layers[name][of] && mayInModel(user, name, "pull") })
}

// read checks that the user was allowed to read the content of a response. The content identifies
// the repository that it came from.
func (m *accessModel) read(user, digest, answer, what string) {
	for _, name := range m.names[:10] {
		if digest == digestOf([]byte(name)) {
			require.True(m.t, m.readable(user, name), what)
		}
		if digest == m.manifest[name] || strings.Contains(answer, `"name":"`+name+`"`) {
			require.True(m.t, mayInModel(user, name, "pull"), what)
		}
	}
}
