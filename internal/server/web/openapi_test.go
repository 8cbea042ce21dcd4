package web

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// apiSchema is the part of a JSON Schema that describes the fields of a document.
type apiSchema struct {
	Ref        string `yaml:"$ref"`
	Type       any    // a name, or a list of names
	Enum       []any
	Items      *apiSchema
	Properties map[string]apiSchema
}

type apiOperation struct {
	Parameters []struct {
		Name, In string
		Required bool
		Schema   apiSchema
	}
	RequestBody struct {
		Content map[string]struct{ Schema apiSchema }
	} `yaml:"requestBody"`
	Responses map[string]any
}

// apiClient sends requests to a site, and validates the responses against the OpenAPI file that the
// site serves.
type apiClient struct {
	*site
	file struct {
		Paths      map[string]map[string]apiOperation
		Components struct{ Schemas map[string]apiSchema }
	}
	compiler  *jsonschema.Compiler
	succeeded map[string]string // the last successful target of each operation, such as "GET /ui/space"
}

func newAPIClient(t *testing.T, change ...func(*Options)) *apiClient {
	c := &apiClient{site: newOldSite(t, change...), compiler: jsonschema.NewCompiler(), succeeded: make(map[string]string)}
	text := c.expect(http.StatusOK, "/ui/openapi.yaml")
	require.NoError(t, yaml.Unmarshal([]byte(text), &c.file))
	var document map[string]any
	require.NoError(t, yaml.Unmarshal([]byte(text), &document))
	// The OpenAPI file allows additional fields, so that later versions can add some. This version
	// must not send any undocumented field, so the test forbids them.
	for _, schema := range document["components"].(map[string]any)["schemas"].(map[string]any) {
		schema.(map[string]any)["additionalProperties"] = false
	}
	c.compiler.AssertFormat()
	require.NoError(t, c.compiler.AddResource("file:///openapi.yaml", document))
	return c
}

// operationName converts a pattern of http.ServeMux into the notation of OpenAPI.
var operationName = strings.NewReplacer("{$}", "", "...}", "}").Replace

// call sends a GET request, or a POST request if there is a JSON body. It requires the status, and
// returns the validated response.
func (c *apiClient) call(status int, target, body string, header ...string) string {
	c.t.Helper()
	r := httptest.NewRequest(http.MethodGet, target, strings.NewReader(body))
	if body != "" {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	c.handler.ServeHTTP(w, r)
	require.Equal(c.t, status, w.Code, "%s %.200s: %s", target, body, w.Body)
	require.Equal(c.t, "application/json", w.Header().Get("Content-Type"))
	require.Empty(c.t, w.Header().Get("Location"))
	require.Empty(c.t, w.Header()["Warning"], target)
	if status >= 400 {
		require.Regexp(c.t, `"code": "\w+"`, w.Body.String(), target)
	}
	if status < 400 && r.Header.Get("Content-Type") == route.FormType { // The file does not describe forms.
		return w.Body.String()
	}

	method, path, _ := strings.Cut(operationName(r.Pattern), " ")
	operation := "/paths/" + url.PathEscape(strings.ReplaceAll(path, "/", "~1")) + "/" + strings.ToLower(method)
	response := "/components/responses/Error"
	if _, listed := c.file.Paths[path][strings.ToLower(method)].Responses[strconv.Itoa(status)]; listed || status < 400 {
		response = operation + "/responses/" + strconv.Itoa(status)
	}
	c.validate(response, w.Body.String())
	if status < 300 {
		c.succeeded[method+" "+path] = target
		if r.Header.Get("Content-Type") == "application/json" {
			c.validate(operation+"/requestBody", string(credentials.ToUTF8([]byte(body))))
		}
	}
	return w.Body.String()
}

// validate checks a document against the request body or response at a JSON pointer.
func (c *apiClient) validate(pointer, document string) {
	c.t.Helper()
	schema, err := c.compiler.Compile("file:///openapi.yaml#" + pointer + "/content/application~1json/schema")
	require.NoError(c.t, err)
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(document))
	require.NoError(c.t, err)
	require.NoError(c.t, schema.Validate(value), document)
}

func (c *apiClient) resolve(s apiSchema) apiSchema {
	if s.Ref != "" {
		return c.file.Components.Schemas[strings.TrimPrefix(s.Ref, "#/components/schemas/")]
	}
	return s
}

func TestOpenAPIHasEveryRouteAndParameter(t *testing.T) {
	c := newAPIClient(t)
	described, served := make(map[string][]string), make(map[string][]string)
	queries := make(map[string]bool)
	for path, operations := range c.file.Paths {
		for method, o := range operations {
			described[strings.ToUpper(method)+" "+path] = slices.Sorted(maps.Keys(c.resolve(o.RequestBody.Content["application/json"].Schema).Properties))
			for _, p := range o.Parameters {
				queries[p.Name] = queries[p.Name] || p.In == "query"
			}
		}
	}
	for pattern, accepted := range c.handler.router.Routes {
		served[operationName(pattern)] = accepted.Names()
	}
	require.Equal(t, served, described, "update openapi.yaml")

	sources, err := filepath.Glob("*.go")
	require.NoError(t, err)
	nested, err := filepath.Glob("*/*.go")
	require.NoError(t, err)
	var code bytes.Buffer
	for _, name := range append(sources, nested...) {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		code.Write(text)
	}
	read := regexp.MustCompile(`\br\.(?:Query|QueryIf|QueryLists|Choice)\("(\w+)"`).FindAllStringSubmatch(code.String(), -1)
	require.NotEmpty(t, read)
	for _, m := range read {
		assert.True(t, queries[m[1]], "openapi.yaml lacks the query parameter %s", m[1])
	}
}

// checkQueries repeats each successful GET request with additional query parameters. Every
// parameter in the file must be used, and every other parameter or value must be reported.
func (c *apiClient) checkQueries() {
	for operation, target := range c.succeeded {
		path, isGet := strings.CutPrefix(operation, "GET ")
		if !isGet {
			continue
		}
		with := func(name string, values ...string) (refused, warned bool) {
			u, err := url.Parse(target)
			require.NoError(c.t, err)
			query := u.Query()
			query[name] = values
			u.RawQuery = query.Encode()
			w := registrytest.Record(c.handler, http.MethodGet, u.String(), nil)
			return w.Code >= 400, strings.Contains(w.Header().Get("Warning"), " "+name+" ")
		}
		reported := func(name string, values ...string) bool {
			refused, warned := with(name, values...)
			return refused || warned
		}
		assert.True(c.t, reported("misspelled", "1"), "%s ignores an unknown parameter", operation)
		for _, p := range c.file.Paths[path]["get"].Parameters {
			if p.In != "query" {
				continue
			}
			valid := p.Schema.Enum
			if valid == nil {
				valid = []any{1}
			}
			for _, value := range valid {
				_, warned := with(p.Name, fmt.Sprint(value))
				assert.False(c.t, warned, "%s does not use %s=%v", operation, p.Name, value)
			}
			if p.Schema.Type != "array" {
				assert.True(c.t, reported(p.Name, fmt.Sprint(valid[0]), "2"), "%s ignores a second %s", operation, p.Name)
			}
			if p.Schema.Enum != nil || p.Schema.Type == "integer" {
				assert.True(c.t, reported(p.Name, "bad"), "%s ignores a bad %s", operation, p.Name)
			}
		}
	}
}

func TestResponsesMatchOpenAPI(t *testing.T) {
	longtest.Skip(t)
	c := newAPIClient(t, hub{}.configure, func(o *Options) {
		withTokens(o)
		o.Waiting = func(context.Context, string) ([]delay.Image, error) {
			return []delay.Image{{Repository: "docker.io/library/alpine", Tag: "3", Since: time.Now(), Until: time.Now(), Skipped: true}}, nil
		}
		o.PullRules = pullrules.New(o.Images.(*images.Store), pullrules.Options{})
		o.PullRules.Configure(&policy.Rules{Pull: []policy.PullRule{{Name: "signed", Repositories: policy.Patterns{"team/app"}, Signers: []string{"release"}, Approvers: []string{"alice"}}}}, nil)
		o.Plan = newPlanner(t, o).Plan
		o.Status = func(context.Context) problem.Status {
			p := problem.Problem{Code: "storage-full", Severity: problem.Critical, Machines: []string{"reg1"}}
			return problem.NewStatus([]problem.Problem{p.Dismissible(""), p.AsNotice()}, []problem.Machine{{Name: "reg1", Version: "1.0"}})
		}
		o.Cluster = func(context.Context) Cluster {
			return Cluster{Status: "ok", Needed: 1, Replicas: []Replica{{1, "up"}}, Nodes: []Node{{Address: "reg1:1025", Groups: []uint32{1}}}, Collected: time.Now()}
		}
	})
	c.images.SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "a", Prefix: "team", Bytes: 1 << 20}}})
	c.call(200, "/ui/", "") // Empty lists must have the right type, too.
	c.call(200, "/ui/deleted", "")
	c.call(200, "/ui/vulnerabilities", "")
	c.fill(5, 7000)
	first := c.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "1", "latest")
	second := c.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("two")}, "2", "latest")
	c.image("team/empty", "ci", amd64, nil, nil, "1")
	attachment := c.refer("team/app", first, "application/spdx+json", spdx("1.0"))
	names, _, err := c.images.Repositories(t.Context(), "", 100)
	require.NoError(t, err)
	for _, name := range names {
		var v RepositoryPage
		require.NoError(t, json.Unmarshal([]byte(c.call(200, "/ui/repository/"+name, "")), &v))
		image := name + ":" + v.Images[0].Tag
		for _, path := range []string{"/ui/image/", "/ui/packages/", "/ui/compare?from=team/app:1&to="} {
			c.call(200, path+image, "")
		}
	}
	for _, path := range []string{
		"/ui/", "/ui/space", "/ui/cluster", "/ui/status", "/ui/access", "/ui/login", "/ui/free?scope=team/", "/ui/image/team/app@" + string(attachment.Digest),
		"/ui/delete?repository=team/app&tag=1&tag=missing", "/ui/undelete?repository=team/app&tag=latest&version=" + string(first.Digest),
	} {
		c.call(200, path, "")
	}
	c.layered("team/base", "1", nil, registrytest.Tar("a/b", "old"))
	c.layered("team/derived", "1", nil, registrytest.Tar("a/b", "old"), registrytest.Tar("a/b", "newer"))
	for _, path := range []string{"/ui/files/team/derived:1", "/ui/compare/files?from=team/base:1&to=team/derived:1", "/ui/derived/team/base:1", "/ui/image/team/derived:1"} {
		c.call(200, path, "")
	}
	c.run("production", "team/app:1")
	c.call(200, "/ui/scans", "")
	c.call(200, "/ui/scans/urgent", "")
	c.call(200, "/ui/scans/team/app@"+string(first.Digest), vulnerableReport)
	c.call(200, "/ui/scans/team/app@"+string(second.Digest), cleanReport)
	c.call(200, "/ui/scans/team/app@"+string(second.Digest), `{"failure": "no memory"}`)
	for _, path := range []string{
		"/ui/repository/team/app", "/ui/image/team/app:1", "/ui/findings/team/app:1", "/ui/compare?from=team/app:1&to=team/app:2",
		"/ui/search?q=zlib", "/ui/search?q=CVE-2021-44228", "/ui/search?q=nothing", "/ui/", "/ui/vulnerabilities",
	} {
		c.call(200, path, "")
	}
	c.call(200, "/ui/pulled/team/app:1", "")
	c.call(200, "/ui/used/team/base:1", "")
	c.call(200, "/ui/audit/search", `{"q": "push"}`)
	c.images.Pulled("team/app", first.Digest)
	require.Contains(t, c.call(200, "/ui/plan", `{"configuration": "policy: {immutable: [{name: a, repositories: ['**'], tags: ['*']}]}"}`), `"locks"`)
	require.Contains(t, c.call(200, "/ui/refusals", ""), "not signed by release")
	c.call(200, "/ui/running/report", `{"environment": "007", "images": ["r.test/team/app:1", "r.test/team/app:0", "alpine"], "hosts": "r.test"}`)
	require.Contains(t, c.call(200, "/ui/running", ""), `"name": "007"`)
	require.Contains(t, c.call(200, "/ui/running?environment=007", ""), `"state": "running"`)
	c.call(200, "/ui/running/confirm", `{"environment": "007"}`)
	c.call(200, "/ui/running/remove", `{"environment": "007"}`)
	c.call(200, "/ui/running", "")
	c.people.viewer.Approves = func(*policy.PullRule, string) bool { return true }
	var approved struct{ ID string }
	approval := fmt.Sprintf(`{"rule": "signed", "repository": "team/app", "target": %q, "reason": "an emergency", "expires": "7d"}`, first.Digest)
	require.NoError(t, json.Unmarshal([]byte(c.call(200, "/ui/exceptions/add", approval)), &approved))
	require.Contains(t, c.call(200, "/ui/exceptions", ""), "an emergency")
	require.Contains(t, c.call(200, "/ui/image/team/app:1", ""), "an emergency")
	c.call(200, "/ui/exceptions/withdraw", fmt.Sprintf(`{"id": %q}`, approved.ID))
	c.call(200, "/ui/waiting", "")
	require.Contains(t, c.call(200, "/ui/cache", ""), `"remaining": 76`)
	c.call(200, "/ui/mirror/release", `{"image": "docker.io/library/app:1"}`)
	c.call(200, "/ui/mirror/block", `{"image": "docker.io/library/app:1", "reason": "CVE-1"}`)
	c.call(200, "/ui/block?image=team/app:1&built_on=true", "")
	c.call(200, "/ui/block/add", `{"image": "team/app:1", "reason": "a worm", "built_on": true, "yes": true}`)
	require.Contains(t, c.call(200, "/ui/blocked", ""), `"by": "alice"`)
	c.call(200, "/ui/block/rm", `{"image": "team/app:1", "built_on": true}`)
	c.call(200, "/ui/mirror/unblock", `{"image": "docker.io/library/app:1"}`)
	c.overwrite("team/nightly", 2)
	c.call(200, "/ui/untagged/team/nightly", "")
	c.call(200, "/ui/untagged/delete", `{"repository": "team/nightly"}`)
	require.Contains(t, c.call(200, "/ui/deleted", ""), `"cleanup"`)
	c.call(200, "/ui/untagged/restore", `{"repository": "team/nightly"}`)
	for _, query := range []string{"name?repository=team/app", "ls", "ls?within=team/app", "history?image=team/app:latest", "du", "check-access?user=bob&repository=app"} {
		c.call(200, "/ui/commands/"+query, "")
	}
	c.call(200, "/ui/copy?repository=team/app&tag=1", "")
	c.call(200, "/ui/copy", `{"source": "team/app:1", "destination": "team/copy"}`)
	c.call(200, "/ui/commands/deleted", "")
	c.call(200, "/ui/commands/rm", `{"image": "team/app:1", "dry_run": true}`)
	c.call(200, "/ui/commands/repository-rm", `{"repository": "team/app", "dry_run": true}`)
	c.call(200, "/ui/commands/undelete", `{"image": "team/app:latest", "dry_run": true}`)
	c.call(200, "/ui/commands/free", `{"repository": "team/empty"}`)
	c.call(200, "/ui/dismiss", `{"id": "backup-dropped:5f0c9a4e"}`)
	c.checkQueries()
	c.checkRequiredQueries()
	c.call(200, "/ui/undelete", fmt.Sprintf(`{"repository": "team/app", "tag": "latest", "version": %q, "now": %q}`, first.Digest, second.Digest))
	c.call(200, "/ui/delete", `{"repository": "team/app", "tag": ["2"]}`)
	require.Contains(t, c.call(404, "/ui/image/team/app:2", ""), `"deleted"`)
	c.call(404, "/ui/image/team/app:missing", "")
	require.Contains(t, c.call(200, "/ui/deleted", ""), "team/app")
	require.Contains(t, c.call(200, "/ui/commands/deleted?within=team", ""), "team/app")
	c.call(200, "/ui/free", `{"repository": "team/app"}`)
	c.call(201, "/ui/tokens/create", `{"name": "ci", "robot": "ci", "repositories": ["a", "b"], "actions": "pull", "days": 7}`)
	token := fmt.Sprintf(`{"id": %q}`, c.token("alice"))
	c.call(201, "/ui/tokens/rotate", token)
	c.call(200, "/ui/tokens/revoke", token)
	code := c.withAccounts()
	c.call(200, "/ui/invitation/name", fmt.Sprintf(`{"code": %q}`, code))
	c.call(200, "/ui/invitation", fmt.Sprintf(`{"code": %q, "password": "long s3cr3t"}`, code))
	c.call(200, "/ui/invitation", "")
	c.people.viewer = viewerWho(func(string) bool { return true })
	c.call(201, "/ui/accounts/invite", `{"name": "dave", "groups": "developers", "team": "shop"}`)
	c.call(200, "/ui/teams/create", `{"team": "payments"}`)
	c.call(200, "/ui/teams/add", `{"team": "shop", "member": "robot:ci@shop", "role": "developer"}`)
	c.image("teams/shop/app", "ci", amd64, nil, nil, "1")
	for _, path := range []string{"people", "teams", "team/shop", "team/shop/members", "repository/teams/shop/app"} {
		require.Contains(t, c.call(200, "/ui/"+path, ""), "dave")
	}
	c.call(200, "/ui/team/shop/activity", "")
	c.image("teams/shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("two")}, "2")
	require.Contains(t, c.call(200, "/ui/teams/retention/preview", `{"team": "shop", "name": "a", "tags": "*", "newest": 1}`), "teams/shop/app")
	c.call(200, "/ui/teams/retention/save", `{"team": "shop", "rules": "[{\"name\": \"a\", \"tags\": [\"*\"], \"newest\": 1}]"}`)
	c.call(200, "/ui/team/shop/retention?edit=a", "")
	c.call(200, "/ui/teams/retention/remove", `{"team": "shop"}`)
	receiver := c.withTeamSettings()
	const rule, old = `{"team": "shop", "name": "a", "tags": "*"}`, `{"team": "shop", "name": "old"}`
	require.Contains(t, c.call(200, "/ui/teams/immutable/preview", rule), "teams/shop/app")
	c.call(200, "/ui/teams/immutable/add", rule)
	c.call(200, "/ui/team/shop/immutable", "")
	c.call(200, "/ui/teams/immutable/remove", old)
	c.call(200, "/ui/teams/immutable/remove", `{"team": "shop", "name": "a"}`)
	c.call(201, "/ui/teams/webhooks/add", `{"team": "shop", "name": "a", "actions": "push", "url": "`+receiver+`"}`)
	c.call(200, "/ui/teams/webhooks/test", old)
	c.call(200, "/ui/team/shop/webhooks", "")
	c.call(200, "/ui/teams/webhooks/remove", old)
	c.call(200, "/ui/teams/plan", `{"file": "teams: {shop: {reader: [users]}}"}`)
	c.call(200, "/ui/teams/remove-member", `{"team": "shop", "member": "dave"}`)
	c.call(200, "/ui/teams/remove", `{"team": "shop"}`)
	require.Contains(t, c.call(200, "/ui/access", ""), "invited_until")
	c.call(200, "/ui/accounts/groups", `{"name": "dave"}`)
	c.call(200, "/ui/accounts/remove", `{"name": "dave"}`)
	c.call(200, "/ui/accounts/password", `{"current": "long s3cr3t", "password": "other s3cr3t"}`)
	c.call(200, "/ui/logout", `{}`)
	c.call(401, "/ui/login", `{"name": "alice", "password": "wrong"}`)
	c.call(200, "/ui/login", `{"name": "alice", "password": "secret"}`)

	c.succeeded["GET /ui/file/{reference}"] = "(not JSON)"
	c.succeeded["GET /ui/download/{reference}"] = "(not JSON)"
	c.succeeded["GET /ui/audit/download"] = "(not JSON)"
	for pattern := range c.handler.router.Routes {
		assert.NotEmpty(t, c.succeeded[operationName(pattern)], "no response of %s was validated", pattern)
	}
}
