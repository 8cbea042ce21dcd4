package server_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// formerRegistry is about to become a cache. It holds something for each kind of change to work on.
type formerRegistry struct {
	*running
	image     string // the digest of app:1
	upload    string // the path of an unfinished upload
	exception string // the ID of an exception to a former pull rule
}

func startFormerRegistry(t *testing.T) formerRegistry {
	upstream := configFile{}.start(t)
	pushImage(t, upstream.url, "", "library/app", "1")
	r := configFile{more: fmt.Sprintf("mirror: {only: false, registries: [{name: docker.io, url: '%s'}]}", upstream.url)}.start(t)
	c := registrytest.New(t, r.url)
	f := formerRegistry{running: r, image: pushImage(t, r.url, "", "app", "1")}
	c.Push("app", registrytest.Image("deleted"), "2")
	c.Push("app", registrytest.Image("untagged"))
	c.PostJSON(http.StatusOK, "/ui/commands/rm", `{"image": "app:2"}`)
	c.PostJSON(http.StatusOK, "/ui/running/report", `{"environment": "production", "images": "r.test/app:1", "hosts": "r.test"}`)
	c.Expect(http.StatusOK, "GET", "/v2/docker.io/library/app/manifests/1", nil)
	f.upload = strings.TrimPrefix(startUpload(t, r.url), r.url)
	storage, closeStorage := servertest.OpenStorage(t, loadFile(t, r.file).Storage)
	defer closeStorage()
	e, err := exceptions.Approve(t.Context(), servertest.Images(t, storage), exceptions.Exception{Rule: "signed", Repository: "app", Target: f.image, Reason: "urgent", By: "bob"}, time.Hour)
	require.NoError(t, err)
	f.exception = e.ID
	return f
}

// fromAfar serves a request as if it came from another machine.
func (r formerRegistry) fromAfar(method, path, body string, header ...string) *httptest.ResponseRecorder {
	return registrytest.Record(r.Handler(), method, "http://localhost"+path, strings.NewReader(body), header...)
}

// state returns what a request could change. With mirror.only, it would lack the deleted images.
func (r formerRegistry) state() (documents []string) {
	for _, path := range []string{
		"/v2/_catalog", "/v2/app/tags/list", "/v2/app/blobs/" + digestOf([]byte("app")), "/ui/commands/deleted", "/ui/commands/history?image=app:1",
		"/ui/blocked", "/ui/running", "/ui/scans", "/ui/exceptions",
	} {
		resp := anonymous(r.t).Expect(http.StatusOK, "GET", r.url+path, nil, "Accept", "application/json")
		documents = append(documents, resp.Text())
	}
	return documents
}

// openAPI is the part of openapi.yaml that the walk needs. A test of package web ensures that the
// file lists every route and operation.
type openAPI struct {
	Paths map[string]map[string]struct {
		RequestBody struct {
			Content map[string]struct{ Schema openAPISchema }
		} `yaml:"requestBody"`
	}
	Components struct{ Schemas map[string]openAPISchema }
}

type openAPISchema struct {
	Ref      string `yaml:"$ref"`
	Required []string
}

// Without a login, a client on another machine can only fill a cache.
func TestMirrorOnlyRefusesEveryChange(t *testing.T) {
	t.Parallel()
	r := startFormerRegistry(t)
	before := r.state()
	r.restartWith("only: false", "only: true")

	layer := digestOf([]byte("app"))
	manifest := r.fromAfar("GET", "/v2/app/manifests/1", "")
	require.Equal(t, http.StatusOK, manifest.Code, "pushed images are still served")
	paths := []string{r.upload, r.upload + "&digest=" + digestOf(manifest.Body.Bytes()), "/v2/", "/v2/_catalog", "/v2/token"}
	for _, repository := range []string{"/v2/app", "/v2/new", "/v2/docker.io/library/app", "/docker.io/v2/library/app"} {
		for _, rest := range []string{
			"/manifests/1", "/manifests/3", "/manifests/" + r.image, "/blobs/" + layer, "/tags/list", "/referrers/" + r.image,
			"/blobs/uploads/", "/blobs/uploads/?digest=" + digestOf(manifest.Body.Bytes()), "/blobs/uploads/?from=app&mount=" + layer,
		} {
			paths = append(paths, repository+rest)
		}
	}
	for _, path := range paths {
		for _, method := range []string{"POST", "PUT", "PATCH", "DELETE"} {
			resp := r.fromAfar(method, path, manifest.Body.String(), "Content-Type", manifest.Header().Get("Content-Type"))
			require.Contains(t, []int{http.StatusMethodNotAllowed, http.StatusNotFound}, resp.Code, "%s %s: %s", method, path, resp.Body)
		}
		r.fromAfar("GET", path, "")
	}

	var api openAPI
	require.NoError(t, yaml.Unmarshal(r.fromAfar("GET", "/ui/openapi.yaml", "").Body.Bytes(), &api))
	require.Greater(t, len(api.Paths), 60)
	// The values are valid, so that only a lack of permission can explain a refusal.
	values := map[string]string{
		"repository": "app", "image": "app:1", "source": "app:1", "destination": "copy", "environment": "production", "images": "app:1",
		"id": "backup-dropped:5f0c9a4e", "name": "alice", "team": "shop", "member": "alice", "role": "reader", "rules": "[]", "code": "code",
		"current": "long s3cr3t", "password": "other s3cr3t", "rule": "signed", "target": r.image, "reason": "urgent", "expires": "1d",
		"url": "https://ci.example.com", "tags": "v*", "file": "teams: {}",
	}
	special := map[string]string{
		"/ui/scans/{reference}":   `{"failure": "no memory"}`,
		"/ui/running/report":      `{"environment": "staging", "images": "r.test/docker.io/library/app:1", "hosts": "r.test"}`,
		"/ui/exceptions/withdraw": fmt.Sprintf(`{"id": %q}`, r.exception),
		"/ui/delete":              `{"repository": "app", "tag": "1"}`,
		"/ui/mirror/block":        `{"image": "docker.io/library/app:1"}`,
	}
	fill := strings.NewReplacer("{reference}", "app@"+r.image, "{name}", "app", "{tab}", "members").Replace
	for path, operations := range api.Paths {
		r.fromAfar("GET", fill(path)+"?repository=app&tag=1&image=app:1", "")
		post, ok := operations["post"]
		if !ok || path == "/ui/plan" || path == "/ui/logout" || path == "/ui/audit/search" { // These store nothing.
			continue
		}
		fields := make(map[string]string)
		schema := strings.TrimPrefix(post.RequestBody.Content["application/json"].Schema.Ref, "#/components/schemas/")
		for _, name := range api.Components.Schemas[schema].Required {
			require.Contains(t, values, name, path)
			fields[name] = values[name]
		}
		body, err := json.Marshal(fields)
		require.NoError(t, err)
		resp := r.fromAfar("POST", fill(path), cmp.Or(special[path], string(body)), "Content-Type", "application/json")
		needsLogins := regexp.MustCompile("Teams are off|Accounts are off|has no users|There is no pull rule").Match(resp.Body.Bytes())
		if !needsLogins {
			assert.Equal(t, http.StatusForbidden, resp.Code, "%s: %s", path, resp.Body)
		}
	}
	r.restartWith("only: true", "only: false")
	require.Equal(t, before, r.state())

	r.restartWith("only: false", "only: true")
	// The registry's own machine can still make the changes that leave the images alone.
	local := registrytest.New(t, r.url)
	local.PostJSON(http.StatusForbidden, "/ui/commands/rm", `{"image": "app:1"}`)
	local.PostJSON(http.StatusOK, "/ui/running/report", special["/ui/running/report"])
	local.PostJSON(http.StatusOK, "/ui/exceptions/withdraw", special["/ui/exceptions/withdraw"])
}

func TestMirrorOnlyOverridesPermissions(t *testing.T) {
	t.Parallel()
	r := configFile{more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy: {access: [{name: all, repositories: ["**"], push: [alice], delete: [alice], admin: [alice]}], teams: {prefix: teams, retention: true}}
mirror: {only: false, registries: [{name: docker.io, url: 'http://127.0.0.1:1'}]}`, passwords(t, "alice"))}.start(t)
	image := pushImage(t, r.url, "alice", "app", "1")
	r.restartWith("only: false", "only: true")
	alice := clientAs(t, r.url, "alice")
	require.Contains(t, alice.Expect(http.StatusMethodNotAllowed, "POST", "/v2/app/blobs/uploads/", nil).Text(), "only a cache")
	alice.Expect(http.StatusMethodNotAllowed, "DELETE", "/v2/app/manifests/"+image, nil)
	alice.PostJSON(http.StatusForbidden, "/ui/commands/rm", `{"image": "app:1"}`)
	alice.PostJSON(http.StatusForbidden, "/ui/copy", `{"source": "app:1", "destination": "copy"}`)
	alice.PostJSON(http.StatusCreated, "/ui/tokens/create", `{"name": "laptop"}`)
	alice.Expect(http.StatusOK, "GET", "/v2/app/manifests/1", nil)

	require.Less(t, alice.Do("POST", "/ui/teams/create", []byte(`{"team": "shop"}`), "Content-Type", "application/json").StatusCode, 300)
	retention := alice.Expect(http.StatusOK, "GET", "/ui/team/shop/retention", nil, "Accept", "application/json")
	require.NotContains(t, retention.Text(), "only a cache", "retention keeps running")
}

// Upstream has the image, but a name without a prefix is never fetched.
func TestMirrorOnlySuggestsThePrefix(t *testing.T) {
	t.Parallel()
	upstream := configFile{}.start(t)
	image := pushImage(t, upstream.url, "", "library/app", "1")
	r := configFile{more: fmt.Sprintf("mirror: {only: true, registries: [{name: docker.io, url: '%s'}]}", upstream.url)}.start(t)
	for path, want := range map[string]string{
		"library/app/manifests/1":        "as in docker.io/library/app",
		"app/manifests/" + image:         "as in docker.io/app",
		"app/tags/list":                  "as in docker.io/app",
		"quay.io/fluxcd/app/manifests/1": "quay.io is not among the upstreams",
	} {
		require.Contains(t, anonymous(t).Expect(http.StatusNotFound, "GET", r.url+"/v2/"+path, nil).Text(), want)
	}
	r.restartWith("only: true", "only: false")
	require.NotContains(t, anonymous(t).Expect(http.StatusNotFound, "GET", r.url+"/v2/app/manifests/1", nil).Text(), "docker.io")
}
