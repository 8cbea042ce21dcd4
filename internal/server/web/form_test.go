package web

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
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

func TestFormsKeepTheirStatuses(t *testing.T) {
	c := newAPIClient(t, func(o *Options) { o.Tokens = new(clerk) })
	c.pushTags("a")
	require.JSONEq(t, `{"repository": "app", "tags": ["a"], "digests": []}`, c.call(303, "/ui/delete", "repository=app&tag=a", asForm...))
	c.call(303, "/ui/delete", "repository=app&tag=a", asForm...)
	c.call(303, "/ui/undelete", "repository=app&tag=a", asForm...)
	require.Contains(t, c.call(200, "/ui/tokens/create", "robot=ci", asForm...), `"secret": "secret"`)
	c.call(303, "/ui/tokens/revoke", "id=one", asForm...)
	c.call(200, "/ui/login", "name=alice&password=wrong", asForm...)
	c.call(303, "/ui/login", "name=alice&password=secret", asForm...)
}

// tokenRecorder records the tokens that were created.
type tokenRecorder struct {
	clerk
	created []Token
}

func (r *tokenRecorder) Create(_ *http.Request, t Token, _ string) (NewToken, error) {
	r.created = append(r.created, t)
	return NewToken{}, nil
}

func TestBadJSONChangesNothing(t *testing.T) {
	tokens := new(tokenRecorder)
	c := newAPIClient(t, func(o *Options) { o.Tokens = tokens })
	for _, body := range []string{
		`null`, `[]`, `{`, `{} {}`, `{"repository": "a"}`, `{"repositories": []}`, `{"repositories": null}`, `{"repositories": [null]}`, `{"repositories": " "}`,
		`{"repositories": ","}`, `{"repositories": [["a"]]}`, `{"actions": ["pull"]}`, `{"robot": 1}`, `{"days": "7"}`, `{"days": 1.5}`, `{"days": 0}`, `{"days": null}`,
		`{"name": "` + strings.Repeat("x", 1<<20) + `"}`,
	} {
		c.call(400, "/ui/tokens/create", body)
	}
	c.call(400, "/ui/tokens/create", `{"actions": "pull"}`, asForm...)
	require.Empty(t, tokens.created)
	c.call(201, "/ui/tokens/create", `{"repositories": ["a", "b"]}`, "Content-Type", "application/json; charset=utf-8")
	require.Equal(t, []Token{{For: "alice", Repositories: []string{"a", "b"}}}, tokens.created)

	d := c.pushTags("a")["a"]
	for _, rest := range []string{`"tags": "a"`, `"tag": []`, `"tag": "a", "now": "` + string(d) + `"`, `"tag": ["a", "b"], "version": "` + string(d) + `"`} {
		c.call(400, "/ui/undelete", `{"repository": "app", `+rest+`}`)
	}
}

func TestJSONActionsAreGuardedLikeForms(t *testing.T) {
	tokens := new(tokenRecorder)
	c := newAPIClient(t, func(o *Options) { o.Tokens = tokens })
	d := c.pushTags("a")["a"]
	for path, body := range map[string]string{
		"/ui/delete": `{"repository": "app", "tag": "a"}`, "/ui/undelete": `{"repository": "app"}`, "/ui/free": `{"repository": "app"}`,
		"/ui/tokens/create": `{}`, "/ui/tokens/revoke": `{"id": "one"}`,
	} {
		c.people.viewer = everything("alice")
		c.call(403, path, body, "Sec-Fetch-Site", "cross-site")
		c.call(403, path, body, "Origin", "https://other.example.com")
		c.people.viewer = Viewer{Name: "alice", ByToken: true, May: func(action, _ string) bool { return action == Pull }}
		c.call(403, path, body)
		c.people.viewer.Refused = "wrong password"
		c.call(401, path, body)
	}
	c.requireTag("app", "a", d)
	require.Empty(t, tokens.created)
	require.Empty(t, tokens.revoked)
}
