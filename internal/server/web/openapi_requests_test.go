package web

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// badValues violate each kind of constraint that the OpenAPI file has.
var badValues = []any{nil, "", "text", strings.Repeat("x", 101), 0, 1.5, 1e6, true, []any{}, []any{""}, []any{nil}, []any{map[string]any{}}, map[string]any{}}

// mutations yields copies of a JSON value that differ in one place, each with a description.
func mutations(value any) iter.Seq2[string, any] {
	all := make(map[string]any)
	for _, bad := range badValues {
		all[fmt.Sprintf(" = %#.10v", bad)] = bad
	}
	switch value := value.(type) {
	case []any:
		for change, element := range mutations(value[0]) {
			all["[0]"+change] = []any{element}
		}
	case map[string]any:
		with := func(name string, member any) map[string]any {
			changed := maps.Clone(value)
			changed[name] = member
			return changed
		}
		all[".misspelled added"] = with("misspelled", "text")
		for name := range value {
			without := maps.Clone(value)
			delete(without, name)
			all["."+name+" removed"] = without
			for change, member := range mutations(value[name]) {
				all["."+name+change] = with(name, member)
			}
		}
	}
	return maps.All(all)
}

func (s *site) status(method, target string, body any, header ...string) int {
	encoded, err := json.Marshal(body)
	require.NoError(s.t, err)
	header = append([]string{"Content-Type", route.JSONType}, header...)
	return registrytest.Record(s.handler, method, target, bytes.NewReader(encoded), header...).Code
}

// Every body that the file forbids is refused. The examples have all fields that the file lists.
func TestAPIRefusesWhatOpenAPIForbids(t *testing.T) {
	longtest.Skip(t)
	examples := map[string][]string{
		"/ui/scans/{reference}": {`{"failure": "no memory"}`, `{"report": {"scanner": "s", "database": "2026-01-01T00:00:00Z", "vex": "f00d", "suppressed": 2,
			"packages": [{"name": "zlib", "version": "1", "type": "deb"}],
			"findings": [{"id": "CVE-1", "aliases": ["GHSA-1"], "severity": "critical", "package": "zlib", "version": "1", "fix": "2"}]}}`},
		"/ui/plan":          {`{"configuration": "policy: {}", "files": ["signatures[0].file\nKEY"]}`},
		"/ui/free":          {`{"repository": ["team/other"], "before": "2026-12-01T10:00:00Z"}`},
		"/ui/delete":        {`{"repository": "team/other", "tag": ["a"], "untag": ["b"], "digest": ["DIGEST"], "yes": true}`},
		"/ui/undelete":      {`{"repository": "team/other", "tag": ["a"], "digest": ["DIGEST"]}`, `{"repository": "team/other", "tag": "a", "version": "DIGEST", "now": "DIGEST"}`},
		"/ui/tokens/create": {`{"name": "ci", "robot": "ci", "repositories": ["a"], "actions": "pull", "days": 7}`, `{"for": "robot:ci", "expires": "12h", "actions": ["pull"]}`},
		"/ui/tokens/rotate": {`{"id": "one"}`},
		"/ui/tokens/revoke": {`{"id": "one"}`},
		"/ui/login":         {`{"name": "alice", "password": "secret"}`},
		"/ui/logout":        {`{}`},
		"/ui/audit/search":  {`{"q": "push", "since": "2026-12-01", "until": "2026-12-02", "n": "100", "view": "audit"}`},

		"/ui/accounts/invite":   {`{"name": "bob", "groups": ["developers"], "reset": true, "team": "shop", "role": "lead", "adopt": true}`},
		"/ui/accounts/groups":   {`{"name": "bob", "groups": ["developers"]}`},
		"/ui/accounts/remove":   {`{"name": "bob", "keep_tokens": true, "dry_run": true}`},
		"/ui/accounts/password": {`{"current": "long s3cr3t", "password": "other s3cr3t"}`},
		"/ui/invitation":        {`{"code": "ABC", "password": "long s3cr3t"}`},
		"/ui/invitation/name":   {`{"code": "ABC"}`},

		"/ui/teams/create":        {`{"team": "shop", "lead": "bob", "adopt": true}`},
		"/ui/teams/remove":        {`{"team": "shop"}`},
		"/ui/teams/add":           {`{"team": "shop", "member": "bob", "role": "lead"}`},
		"/ui/teams/plan":          {`{"file": "teams: {}", "remove_robots": true, "all_teams": true, "keep_tokens": true}`},
		"/ui/teams/remove-member": {`{"team": "shop", "member": "bob", "keep_tokens": true, "dry_run": true}`},

		"/ui/teams/retention/preview": {
			`{"team": "shop", "name": "a", "remove": false, "repositories": ["a"], "tags": ["*"], "except": ["v*"], "newest": 1, "pushed": "1d", "pulled": "9d"}`,
		},
		"/ui/teams/retention/save":    {`{"team": "shop", "rules": "[]", "version": "0123456789abcdef"}`},
		"/ui/teams/immutable/preview": {`{"team": "shop", "name": "a", "repositories": ["a"], "tags": ["*"], "except": ["v*"]}`},
		"/ui/teams/immutable/add":     {`{"team": "shop", "name": "a", "repositories": ["a"], "tags": ["*"], "except": ["v*"]}`},
		"/ui/teams/immutable/remove":  {`{"team": "shop", "name": "a"}`},
		"/ui/teams/webhooks/add": {
			`{"team": "shop", "name": "a", "url": "https://ci.test", "format": "cloudevents", "actions": ["push"], "repositories": ["a"], "tags": ["*"], "header": "A", "header_value": "b"}`,
		},
		"/ui/teams/webhooks/remove":  {`{"team": "shop", "name": "a"}`},
		"/ui/teams/webhooks/test":    {`{"team": "shop", "name": "a"}`},
		"/ui/teams/retention/remove": {`{"team": "shop"}`},

		"/ui/copy": {`{"source": "team/app:1", "destination": "team/copy", "dry_run": true, "if_accepted": true, "replaces": "sha256:0"}`},

		"/ui/untagged/delete":  {`{"repository": "team/app", "cleanup": "0123456789abcdef", "digest_tagged": true}`},
		"/ui/untagged/restore": {`{"repository": "team/app", "cleanup": "0123456789abcdef", "digest_tagged": false}`},

		"/ui/commands/rm":            {`{"image": ["team/app:1"], "dry_run": true, "yes": true}`},
		"/ui/commands/repository-rm": {`{"repository": "team/app", "dry_run": true, "yes": true}`},
		"/ui/commands/undelete":      {`{"image": "team/app:1", "dry_run": true}`},
		"/ui/commands/free":          {`{"repository": "team/app"}`},
		"/ui/dismiss":                {`{"id": "backup-dropped:5f0c9a4e", "undo": true}`},

		"/ui/block/add":      {`{"image": "team/app:1", "reason": "a worm", "built_on": true, "yes": true}`},
		"/ui/block/rm":       {`{"image": "team/app:1", "built_on": true, "only_built_on": false}`},
		"/ui/mirror/block":   {`{"image": "docker.io/library/app:1", "reason": "CVE-1", "yes": true, "dry_run": false}`},
		"/ui/mirror/unblock": {`{"image": "docker.io/library/app:1"}`},
		"/ui/mirror/release": {`{"image": "docker.io/library/app:1"}`},

		"/ui/exceptions/add":      {`{"rule": "signed", "repository": "team/app", "target": "DIGEST", "reason": "an emergency", "expires": "7d"}`},
		"/ui/exceptions/withdraw": {`{"id": "one"}`},

		"/ui/running/report":  {`{"environment": "production", "images": ["r.test/team/app:1"], "hosts": ["r.test"], "coverage": "partial"}`},
		"/ui/running/confirm": {`{"environment": "production"}`},
		"/ui/running/remove":  {`{"environment": "production"}`},
	}
	for path, operations := range newAPIClient(t).file.Paths {
		operation, hasBody := operations["post"]
		if !hasBody {
			continue
		}
		c := newAPIClient(t, hub{}.configure, withTokens) // Some operations change the viewer.
		image := c.image("team/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "1").Digest
		schema, err := c.compiler.Compile("file:///openapi.yaml" + operation.RequestBody.Content[route.JSONType].Schema.Ref)
		require.NoError(t, err)
		target := strings.Replace(path, "{reference}", "team/app@"+string(image), 1)
		fields := make(map[string]any)
		for _, text := range examples[path] {
			var example map[string]any
			require.NoError(t, json.Unmarshal([]byte(strings.ReplaceAll(text, "DIGEST", string(image))), &example))
			maps.Copy(fields, example)
			require.NoError(t, schema.Validate(example))
			require.NotEqual(t, http.StatusBadRequest, c.status(http.MethodPost, target, example), "%s %s", path, text)
			for change, body := range mutations(example) {
				if schema.Validate(body) != nil {
					assert.Equal(t, http.StatusBadRequest, c.status(http.MethodPost, target, body), "%s with body%s", path, change)
				}
			}
		}
		assert.ElementsMatch(t, c.handler.router.Routes["POST "+strings.Replace(path, "}", "...}", 1)].Names(), slices.Collect(maps.Keys(fields)), path)
	}
}

// checkRequiredQueries repeats each successful GET request without each required parameter.
func (c *apiClient) checkRequiredQueries() {
	for operation, target := range c.succeeded {
		path, isGet := strings.CutPrefix(operation, "GET ")
		for _, p := range c.file.Paths[path]["get"].Parameters {
			if !isGet || p.In != "query" || !p.Required {
				continue
			}
			u, err := url.Parse(target)
			require.NoError(c.t, err)
			query := u.Query()
			query.Del(p.Name)
			u.RawQuery = query.Encode()
			assert.Equal(c.t, 4, c.status(http.MethodGet, u.String(), nil)/100, "%s without %s", operation, p.Name)
		}
	}
}
