package web

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// asForm are the headers of a script that posts a form.
var asForm = []string{"Content-Type", "application/x-www-form-urlencoded", "Accept", "application/json"}

// pushTags pushes a different image for each tag of the repository "app".
func (s *site) pushTags(tags ...string) map[string]digest.Digest {
	digests := make(map[string]digest.Digest)
	for _, tag := range tags {
		digests[tag] = s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte(tag)}, tag).Digest
	}
	return digests
}

func TestJSONActionsReportTheirOutcome(t *testing.T) {
	c := newAPIClient(t)
	c.images.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "a", Repositories: policy.Patterns{"app"}, Tags: policy.Patterns{"v*"}}}})
	d := c.pushTags("a", "b", "c", "v1")

	require.JSONEq(t, `{"repository": "app", "tags": ["a"], "digests": [], "missing": ["typo"]}`, c.call(200, "/ui/delete", `{"repository": "app", "tag": ["a", "typo"]}`))
	c.call(404, "/ui/delete", `{"repository": "app", "tag": "a"}`)
	c.call(409, "/ui/delete", fmt.Sprintf(`{"repository": "app", "tag": "b@%s"}`, d["c"]))
	partial := c.call(409, "/ui/delete", `{"repository": "app", "tag": ["b", "v1", "c"]}`)
	require.Regexp(t, `(?s)"tags": \[\s*"b"\s*\].*"left": 2`, partial)
	c.requireTag("app", "c", d["c"])

	require.JSONEq(t, fmt.Sprintf(`{"repository": "app", "tags": ["a"], "digests": [%q], "skipped": ["c"]}`, d["a"]), c.call(200, "/ui/undelete", `{"repository": "app", "tag": ["a", "c"]}`))
	c.requireTag("app", "a", d["a"])
	c.call(409, "/ui/undelete", `{"repository": "app", "tag": "a"}`)

	c.call(200, "/ui/delete", `{"repository": "app", "untag": "c"}`)
	c.call(404, "/ui/image/app:c", "")
	c.call(200, "/ui/image/app@"+string(d["c"]), "")
}

func TestFailedUndeleteRefreshesDeletedImages(t *testing.T) {
	c := newAPIClient(t)
	c.pushTags("a")
	c.call(200, "/ui/delete", `{"repository": "app", "tag": "a"}`)
	require.Contains(t, c.call(200, "/ui/deleted", ""), `"app"`)
	c.call(404, "/ui/undelete", `{"repository": "app", "tag": ["a", "not a tag"]}`)
	require.NotContains(t, c.call(200, "/ui/deleted", ""), `"app"`)
}

func TestFormsThatAskForJSON(t *testing.T) {
	c := newAPIClient(t, withTokens)
	c.pushTags("a")
	require.JSONEq(t, `{"repository": "app", "tags": ["a"], "digests": []}`, c.call(200, "/ui/delete", "repository=app&tag=a", asForm...))
	c.call(404, "/ui/delete", "repository=app&tag=a", asForm...)
	c.call(200, "/ui/undelete", "repository=app&tag=a", asForm...)
	require.Contains(t, c.call(200, "/ui/tokens/create", "robot=ci&actions=push,delete", asForm...), `"secret": "ellreg_`)
	c.call(200, "/ui/tokens/revoke", "id="+c.token("alice"), asForm...)
	c.call(401, "/ui/login", "name=alice&password=wrong", asForm...)
	c.call(200, "/ui/login", "name=alice&password=secret", asForm...)
}

func TestBadJSONChangesNothing(t *testing.T) {
	c := newAPIClient(t, withTokens)
	for _, body := range []string{
		`null`, `[]`, `{`, `{} {}`, `{"repository": "a"}`, `{"repositories": []}`, `{"repositories": null}`, `{"repositories": [null]}`, `{"repositories": " "}`,
		`{"repositories": ","}`, `{"repositories": [["a"]]}`, `{"actions": []}`, `{"robot": 1}`, `{"days": "7"}`, `{"days": 1.5}`, `{"days": 0}`, `{"days": null}`,
		`{"robot": "robot:"}`, `{"robot": "a", "for": "robot:b"}`, `{"days": 1, "expires": "1d"}`, `{"expires": "0s"}`, `{"actions": "pull", "actions": "push"}`,
		`{"name": "` + strings.Repeat("x", 1<<20) + `"}`,
	} {
		c.call(400, "/ui/tokens/create", body)
	}
	c.call(400, "/ui/tokens/create", `{"actions": "pull"}`, asForm...)
	c.call(400, "/ui/tokens/create", "actions=,", asForm...)
	require.Empty(t, c.tokens())
	c.call(201, "/ui/tokens/create", `{"repositories": ["a", "b"]}`, "Content-Type", "application/json; charset=utf-8")
	require.Equal(t, &access.Limits{Repositories: []string{"a", "b"}}, c.tokens()[0].Limits)

	d := c.pushTags("a")["a"]
	for _, rest := range []string{`"tags": "a"`, `"tag": []`, `"tag": "a", "now": "` + string(d) + `"`, `"tag": ["a", "b"], "version": "` + string(d) + `"`} {
		c.call(400, "/ui/undelete", `{"repository": "app", `+rest+`}`)
	}
}

// No action runs if a part of its request would be ignored.
func TestActionsRefuseUnreadInput(t *testing.T) {
	c := newAPIClient(t)
	ran := 0
	for pattern, accepted := range maps.Clone(c.handler.router.Routes) {
		if accepted == nil {
			continue
		}
		// A copy of the action with a handler that always succeeds shows that only parsing refuses.
		path := strings.Replace(pattern, "POST /ui/", "/ui/copy/", 1)
		c.handler.router.Action(path, accepted, func(*route.Request) (*route.Page, error) { ran++; return &route.Page{View: new(Session)}, nil })
		for _, mediaType := range []string{"", "text/plain;charset=UTF-8", "multipart/form-data; boundary=a", "application/octet-stream", "/"} {
			c.call(415, path, `{}`, "Content-Type", mediaType)
		}
		c.call(400, path+"?repositories=a", `{}`)
		c.call(400, path, `{"misspelled": "a"}`)
		c.call(400, path, "misspelled=a", asForm...)
		for name, field := range accepted {
			c.call(400, path, fmt.Sprintf(`{%q: ""}`, name))
			c.call(400, path, fmt.Sprintf(`{%q: "1", %[1]q: "2"}`, name))
			c.call(400, path, name+"=1;a", asForm...)
			if !field.List {
				c.call(400, path, name+"=1&"+name+"=2", asForm...)
			}
			if !field.BlankInForm {
				c.call(400, path, name+"=", asForm...)
			}
		}
		require.Zero(t, ran, pattern)
		c.call(200, path, "&", asForm...)
		require.Equal(t, 1, ran, pattern)
		ran = 0
	}
}

// Windows PowerShell saves files with a byte-order mark, in UTF-8 or UTF-16.
func TestJSONWithByteOrderMark(t *testing.T) {
	c := newAPIClient(t, withTokens)
	const body = `{"actions": "pull"}`
	utf16 := strings.Join(strings.Split(body, ""), "\x00")
	for _, encoded := range []string{"\xef\xbb\xbf" + body, "\xff\xfe" + utf16 + "\x00", "\xfe\xff\x00" + utf16} {
		require.Contains(t, c.call(201, "/ui/tokens/create", encoded), `"pull"`)
	}
}

func TestErrorsWithOneStatusHaveDifferentCodes(t *testing.T) {
	c := newAPIClient(t)
	require.Contains(t, c.call(404, "/ui/nothing", ""), `"unknown_route"`)
	require.Contains(t, c.call(404, "/ui/waiting", ""), `"no_delay"`)
	require.Contains(t, c.call(404, "/ui/repository/app", ""), `"not_found"`)
	require.Contains(t, c.call(400, "/ui/delete", `{}`), `"invalid"`)
	for _, path := range []string{"/ui/delete", "/ui/scans/app@" + digest.FromString("").String()} {
		require.Contains(t, c.call(400, path, `{"future": "1"}`), `"unknown_parameter"`)
	}
}
