package access

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

var rules = &policy.Access{Rules: []policy.AccessRule{
	{Name: "public", Repositories: policy.Patterns{"public/**"}, Pull: []string{"anonymous"}, Push: []string{"alice"}},
	{Name: "shop", Repositories: policy.Patterns{"shop/**"}, Pull: []string{"bob"}, Push: []string{"alice"}, Delete: []string{"alice"}},
	{Name: "operators", Admin: []string{"root"}},
}}

// fixture is an Authorizer with two users, whose passwords are their names backwards.
type fixture struct {
	*Authorizer
	passwords *passwordFile
	audit     string
}

func newFixture(t testing.TB, change func(*Options)) *fixture {
	t.Helper()
	f := &fixture{passwords: newPasswordFile(t, "alice:"+hashed(t, "ecila")+"\nbob:"+hashed(t, "bob")+"\n"), audit: filepath.Join(t.TempDir(), "audit.log")}
	log := slog.New(slog.DiscardHandler)
	passwords, err := NewPasswords(f.passwords.path, log)
	require.NoError(t, err)
	audit, err := OpenAudit(f.audit, log)
	require.NoError(t, err)
	opt := Options{
		Rules: rules, Sources: []Source{passwords}, Realm: "a realm", Audit: audit, Logger: log,
		Secret: func(context.Context) ([]byte, error) { return []byte("a secret of the cluster"), nil },
		Client: func(r *http.Request) string { return r.RemoteAddr },
		ID:     func(*http.Request) string { return "id" },
	}
	if change != nil {
		change(&opt)
	}
	f.Authorizer = New(opt)
	return f
}

// request returns a request that carries "user:password", a token, or no credentials.
func request(login string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "/v2/", nil)
	r.Host = "registry.example.org"
	if user, password, ok := strings.Cut(login, ":"); ok {
		r.SetBasicAuth(user, password)
	} else if login != "" {
		r.Header.Set("Authorization", "Bearer "+login)
	}
	return r
}

// token requests a token as Docker does.
func (f *fixture) token(t testing.TB, login string, scopes ...string) string {
	t.Helper()
	r := request(login)
	r.URL.RawQuery = url.Values{"scope": scopes, "service": {"registry"}, "offline_token": {"true"}}.Encode()
	return f.answer(t, r)
}

func (f *fixture) answer(t testing.TB, r *http.Request) string {
	t.Helper()
	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	require.Equal(t, http.StatusOK, w.Code, w.Body)
	var answer map[string]any
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &answer))
	require.Equal(t, answer["token"], answer["access_token"])
	require.NotContains(t, answer, "refresh_token")
	require.GreaterOrEqual(t, answer["expires_in"], 60.0)
	return answer["token"].(string)
}

func of(repository string, actions ...string) (list []api.Access) {
	for _, a := range actions {
		list = append(list, api.Access{Type: "repository", Name: repository, Action: a})
	}
	return list
}

// status returns the HTTP status of an authorization: 200, or the status of the refusal.
func (f *fixture) status(login string, access []api.Access) (int, string) {
	_, err := f.Authorize(request(login), access)
	var refusal *api.Refusal
	switch {
	case err == nil:
		return http.StatusOK, ""
	case errors.As(err, &refusal):
		return refusal.Status, refusal.Header.Get("WWW-Authenticate")
	}
	return 0, err.Error()
}

func TestAuthorize(t *testing.T) { synctest.Test(t, testAuthorize) }

func testAuthorize(t *testing.T) {
	f := newFixture(t, nil)
	shop, open := of("shop/app", "pull"), of("public/app", "pull")
	catalog := []api.Access{{Type: "registry", Name: "catalog", Action: "*"}}
	const realm = `Bearer realm="https://registry.example.org/v2/token",service="registry.example.org"`
	const lacksLogin = `,error="insufficient_scope",error_description="authentication is required: log in with an account that has the required permission"`
	const lacksScope = `,error="insufficient_scope",error_description="the token was requested for a different scope"`
	for _, c := range []struct {
		login  string
		access []api.Access
		status int
		header string // the expected suffix of the challenge
	}{
		{"", nil, 401, ""},
		{"", open, 200, ""},
		{"", shop, 401, `,scope="repository:shop/app:pull"`},
		{"", of("public/app", "pull", "push"), 401, `,scope="repository:public/app:pull,push"`},
		{"", append(of("shop/app", "pull", "push"), of("public/app", "pull")...), 401, `,scope="repository:shop/app:pull,push repository:public/app:pull"`},
		{"", catalog, 401, `,scope="registry:catalog:*"`},
		{"bob:bob", nil, 200, ""},
		{"bob:bob", shop, 200, ""},
		{"bob:bob", of("shop/app", "pull", "push"), 403, ""},
		{"bob:bob", of("shop/app", "delete"), 403, ""},
		{"bob:bob", of("nothing/there", "pull"), 403, ""},
		{"bob:bob", catalog, 200, ""},
		{"bob:bob", []api.Access{api.PullAny}, 403, ""},
		{"bob:wrong", shop, 401, `,scope="repository:shop/app:pull"`},
		{"bob:wrong", open, 401, `,scope="repository:public/app:pull"`},
		{"carol:bob", nil, 401, ""},
		{":", nil, 401, ""},
		{"alice:ecila", of("shop/app", "delete"), 200, ""},
		{"forged", open, 401, `,scope="repository:public/app:pull",error="invalid_token"`},
		{f.token(t, ""), nil, 200, ""},
		{f.token(t, "", "repository:public/app:pull"), open, 200, ""},
		{f.token(t, "", "repository:shop/app:pull"), shop, 401, `,scope="repository:shop/app:pull"` + lacksLogin},
		{f.token(t, "bob:bob", "repository:shop/app:pull,push"), shop, 200, ""},
		{f.token(t, "bob:bob", "repository:shop/app:pull,push"), of("shop/app", "pull", "push"), 403, ""},
		{f.token(t, "bob:bob", "repository:other:pull"), shop, 401, `,scope="repository:shop/app:pull"` + lacksScope},
		{f.token(t, "bob:bob"), nil, 200, ""},
		{f.token(t, "bob:bob"), shop, 401, `,scope="repository:shop/app:pull"` + lacksScope},
		{f.token(t, "bob:bob", "registry:catalog:*"), catalog, 200, ""},
		{f.token(t, "alice:ecila", "repository:shop/app:pull"), of("shop/app", "delete"), 401, `,scope="repository:shop/app:delete"` + lacksScope},
		{f.token(t, "alice:ecila", "repository:shop/app:*"), of("shop/app", "delete"), 200, ""},
		{f.token(t, "alice:ecila", "repository:shop/app:pull,push repository:public/app:pull"), append(of("shop/app", "push"), open...), 200, ""},
	} {
		status, header := f.status(c.login, c.access)
		require.Equal(t, c.status, status, "%+v", c)
		if status == 401 {
			require.Equal(t, realm+c.header, header, "%+v", c)
		}
	}
}

// containerd and other OAuth 2 clients request tokens with a form POST.
func TestTokenByForm(t *testing.T) { synctest.Test(t, testTokenByForm) }

func testTokenByForm(t *testing.T) {
	f := newFixture(t, nil)
	post := func(form url.Values) *http.Request {
		r := httptest.NewRequest(http.MethodPost, "/v2/token", strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		return r
	}
	form := url.Values{"grant_type": {"password"}, "username": {"bob"}, "password": {"bob"}, "scope": {"repository:shop/app:pull repository:a:pull"}, "client_id": {"containerd"}}
	status, _ := f.status(f.answer(t, post(form)), of("shop/app", "pull"))
	require.Equal(t, http.StatusOK, status)
	for change, want := range map[string]int{
		"password=x": 401, "username=": 401, "grant_type=refresh_token": 400, "scope=repository": 400,
		"scope=" + strings.Repeat("repository:a:pull ", 51): 400, "password=" + strings.Repeat("x", 70000): 400,
	} {
		key, value, _ := strings.Cut(change, "=")
		changed := url.Values{}
		for k, v := range form {
			changed[k] = v
		}
		changed.Set(key, value)
		w := httptest.NewRecorder()
		f.ServeHTTP(w, post(changed))
		require.Equal(t, want, w.Code, change)
		var body struct {
			Errors []struct{ Code, Message string }
		}
		require.NoError(t, json.Unmarshal(w.Body.Bytes(), &body))
		require.NotEmpty(t, body.Errors[0].Message)
	}
	w := registrytest.Record(f, http.MethodDelete, "/v2/token", nil)
	require.Equal(t, http.StatusMethodNotAllowed, w.Code)
}

// A token stops working when the rules or the user's password change.
func TestTokensAreInvalidated(t *testing.T) { synctest.Test(t, testTokensAreInvalidated) }

func testTokensAreInvalidated(t *testing.T) {
	f := newFixture(t, nil)
	token := f.token(t, "bob:bob", "repository:shop/app:pull")
	other := newFixture(t, func(o *Options) { o.Sources = f.opt.Sources })
	for _, registry := range []*fixture{f, other} {
		status, _ := registry.status(token, of("shop/app", "pull"))
		require.Equal(t, http.StatusOK, status, "all registries of a cluster accept it")
	}
	otherRegistry := newFixture(t, func(o *Options) {
		o.Sources, o.Secret = f.opt.Sources, func(context.Context) ([]byte, error) { return []byte("another secret"), nil }
	})
	status, _ := otherRegistry.status(token, of("shop/app", "pull"))
	require.Equal(t, http.StatusUnauthorized, status)

	require.NoError(t, f.SetRules(&policy.Access{}))
	status, _ = f.status(token, of("shop/app", "pull"))
	require.Equal(t, http.StatusForbidden, status)
	require.NoError(t, f.SetRules(rules))
	require.ErrorContains(t, f.SetRules(nil), "adding or removing the section needs a restart")
	status, _ = f.status(token, of("shop/app", "pull"))
	require.Equal(t, http.StatusOK, status)

	f.passwords.write(t, "alice:"+hashed(t, "x")+"\n")
	status, _ = f.status(token, of("shop/app", "pull"))
	require.Equal(t, http.StatusUnauthorized, status)
	status, _ = f.status("bob:bob", of("shop/app", "pull"))
	require.Equal(t, http.StatusUnauthorized, status, "a cached login")
}

// expiring is a Source whose logins expire soon.
type expiring struct{}

func (expiring) Login(context.Context, string, string) (Identity, error) {
	return Identity{User: policy.User{Name: "bob"}, Expires: time.Now().Add(10 * time.Second)}, nil
}
func (expiring) Check(context.Context, Identity) error { return nil }

// Clients use a token for at least a minute, even if the response says that it expires earlier.
func TestTokensLastAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(o *Options) { o.Sources = []Source{expiring{}} })
		token := f.token(t, "bob:x", "repository:shop/app:pull")
		time.Sleep(59 * time.Second)
		status, _ := f.status(token, of("shop/app", "pull"))
		require.Equal(t, http.StatusOK, status)
		time.Sleep(time.Second)
		status, _ = f.status(token, of("shop/app", "pull"))
		require.Equal(t, http.StatusUnauthorized, status)
	})
}

func TestWithoutRules(t *testing.T) { synctest.Test(t, testWithoutRules) }

func testWithoutRules(t *testing.T) {
	f := newFixture(t, func(o *Options) { o.Rules = nil })
	for login, want := range map[string]int{"": 401, "bob:x": 401, "token": 401, "bob:bob": 200} {
		for _, access := range [][]api.Access{nil, of("a", "pull", "push"), of("a", "delete"), {{Type: "registry", Name: "catalog", Action: "*"}}, {api.PullAny}} {
			status, header := f.status(login, access)
			require.Equal(t, want, status, login)
			if status == 401 {
				require.Equal(t, `Basic realm="a realm"`, header)
			}
		}
	}
	require.False(t, f.IssuesTokens())
	require.Error(t, f.SetRules(rules))
	require.NoError(t, f.SetRules(nil))
	var none *Authorizer
	require.False(t, none.IssuesTokens())
	require.Error(t, none.SetRules(rules))
}

// The token realm is the configured address, an address of this machine, or an HTTPS URL. This
// keeps clients from sending passwords over the network unencrypted.
func TestRealm(t *testing.T) {
	realm := func(host, prefix string, r *http.Request) string {
		f := newFixture(t, func(o *Options) {
			o.Prefix = prefix
			if host != "" {
				o.Host, _ = url.Parse(host)
			}
		})
		_, err := f.Authorize(r, nil)
		var refusal *api.Refusal
		require.ErrorAs(t, err, &refusal)
		_, rest, _ := strings.Cut(refusal.Header.Get("WWW-Authenticate"), `realm="`)
		realm, _, _ := strings.Cut(rest, `"`)
		return realm
	}
	require.Equal(t, "https://registry.example.org/v2/token", realm("", "", request("")))
	require.Equal(t, "https://r.example/v2/token", realm("https://r.example", "", request("")))
	require.Equal(t, "https://r.example/registry/v2/token", realm("https://r.example", "/registry/", request("")))
	require.Equal(t, "https://r.example/images/v2/token", realm("https://r.example/images/", "/registry/", request("")))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, realm("", "", r)) }))
	defer server.Close()
	_, port, err := net.SplitHostPort(server.Listener.Addr().String())
	require.NoError(t, err)
	for host, want := range map[string]string{ // ssh -L 5001:localhost:5000
		"localhost:5001": "http", "127.0.0.1:5001": "http", "[::1]:5001": "http", "localhost": "https", "registry.example.org:" + port: "https",
	} {
		resp := registrytest.New(t, server.URL).Do(http.MethodGet, "/", nil, "Host", host)
		require.Equal(t, want+"://"+host+"/v2/token", resp.Text())
	}
	served := func(header ...string) string {
		return registrytest.New(t, server.URL).Do(http.MethodGet, "/", nil, header...).Text()
	}
	require.Equal(t, server.URL+"/v2/token", served())
	require.Equal(t, server.URL+"/v2/token", served("Connection", "close")) // podman sends this header
	require.Equal(t, strings.Replace(server.URL, "http:", "https:", 1)+"/v2/token", served("X-Forwarded-For", "192.0.2.1"))
}

// The audit log records the user, address, action, and reason, but no secrets.
func TestAuditLog(t *testing.T) { synctest.Test(t, testAuditLog) }

func testAuditLog(t *testing.T) {
	f := newFixture(t, nil)
	f.status("", of("shop/app", "pull")) // a login challenge is not a denial
	for range 3 {
		f.status("bob:bob", of("shop/app", "pull"))
		f.token(t, "bob:bob")
	}
	f.status("bob:bob", of("shop/app", "push"))
	f.status("bob:hunter2", nil)
	f.status("hunter2:x", nil) // a password typed into the user name field
	text := filetest.Read(t, f.audit)
	require.NotContains(t, text, "hunter2")
	var got []string
	for line := range strings.Lines(text) {
		var r Record
		require.NoError(t, json.Unmarshal([]byte(line), &r))
		require.WithinDuration(t, time.Now(), r.Time, time.Minute)
		require.Equal(t, "192.0.2.1:1234", r.Client)
		require.Equal(t, "id", r.Request)
		got = append(got, fmt.Sprint(r.Action, " ", r.Denied, " ", r.User, " ", r.Repository, " ", r.Reason))
	}
	require.Equal(t, []string{
		"login false bob  ", "push true bob shop/app no rule permits it", "login true bob  wrong user or password", "login true   wrong user or password",
	}, got)
	_, err := OpenAudit(filepath.Join(f.audit, "x"), slog.New(slog.DiscardHandler))
	require.ErrorContains(t, err, "log.audit: ")
}

// limited is a Source for a robot whose token covers only the repository shop.
type limited struct{}

func (limited) Login(context.Context, string, string) (Identity, error) {
	return Identity{User: policy.User{Name: "robot:ci"}, Limits: &Limits{Repositories: policy.Patterns{"shop/**"}}}, nil
}
func (limited) Check(context.Context, Identity) error { return nil }

// If a token's limits cause a denial, the message names the token as the cause.
func TestDeniedByTheToken(t *testing.T) {
	f := newFixture(t, func(o *Options) { o.Sources = []Source{limited{}} })
	_, err := f.Authorize(request("ci:x"), of("public/app", "pull"))
	require.NoError(t, err, "anybody may")
	_, err = f.Authorize(request("ci:x"), of("public/app", "pull", "push"))
	require.EqualError(t, err, "robot:ci may not push here with this token")
	_, err = f.Authorize(request("ci:x"), of("shop/app", "pull"))
	require.EqualError(t, err, "robot:ci may not pull here")
	text := filetest.Read(t, f.audit)
	require.Contains(t, text, `"repository":"public/app","reason":"the token does not allow it"`)
	require.Contains(t, text, `"repository":"shop/app","reason":"no rule permits it"`)
}

func BenchmarkAuthorize(b *testing.B) {
	f := newFixture(b, nil)
	for name, login := range map[string]string{"nobody": "", "password": "bob:bob", "token": f.token(b, "bob:bob", "repository:public/app:pull")} {
		b.Run(name, func(b *testing.B) {
			r := request(login)
			for b.Loop() {
				_, err := f.Authorize(r, of("public/app", "pull"))
				require.NoError(b, err)
			}
		})
	}
	b.Run("issue", func(b *testing.B) {
		for b.Loop() {
			f.ServeHTTP(httptest.NewRecorder(), request("bob:bob"))
		}
	})
}

// Without rules, a token from an external token server is checked against the full local name of an
// image. A token for the repository team/app therefore does not cover the repository team/app of a
// mirrored registry.
func TestExternalTokenForMirroredImage(t *testing.T) {
	var asked []string
	f := newFixture(t, func(o *Options) {
		o.Rules, o.Sources = nil, nil
		o.External = func(_ *http.Request, access []api.Access) (string, error) {
			for _, a := range access {
				asked = append(asked, a.Name)
			}
			return "alice", nil
		}
	})
	_, err := f.Authorize(request("a-token"), []api.Access{{Type: "repository", Name: "team/app", Action: "pull", FullName: "docker.io/team/app"}, {Type: "repository", Name: "own", Action: "pull"}})
	require.NoError(t, err)
	require.Equal(t, []string{"docker.io/team/app", "own"}, asked)
}

// oneSecret is a Source that knows one token of alice, which is limited to pulls.
type oneSecret struct{ Source }

func (oneSecret) Login(_ context.Context, _, password string) (Identity, error) {
	if password != SecretPrefix+"VALID" {
		return Identity{}, ErrUnknown
	}
	return Identity{User: policy.User{Name: "alice"}, Limits: &Limits{Actions: []policy.Action{policy.Pull}}}, nil
}

func (oneSecret) Check(context.Context, Identity) error { return nil }

func TestSecretAsBearerToken(t *testing.T) {
	for _, r := range []*policy.Access{rules, nil} {
		f := newFixture(t, func(opt *Options) { opt.Rules, opt.Sources = r, []Source{oneSecret{}} })
		status := func(bearer string, access []api.Access) int {
			code, _ := f.status(bearer, access)
			return code
		}
		require.Equal(t, http.StatusOK, status(SecretPrefix+"VALID", of("shop/app", "pull")))
		require.Equal(t, http.StatusForbidden, status(SecretPrefix+"VALID", of("shop/app", "push")))
		require.Equal(t, http.StatusUnauthorized, status(SecretPrefix+"WRONG", of("public/app", "pull")))
		require.Equal(t, http.StatusUnauthorized, status(homebrewPlaceholder, of("shop/app", "pull")))
		require.Equal(t, r != nil, status(homebrewPlaceholder, of("public/app", "pull")) == http.StatusOK)
	}
	_, err := newFixture(t, nil).Authorize(request("a.b.c"), of("shop/app", "pull"))
	require.ErrorContains(t, err, "with Basic authentication")
	require.NotContains(t, err.Error(), "expired")
}

// fixedSource accepts or refuses the passwords that it knows.
type fixedSource map[string]struct {
	id  Identity
	err error
}

func (s fixedSource) Login(_ context.Context, _, password string) (Identity, error) {
	if result, ok := s[password]; ok {
		return result.id, result.err
	}
	return Identity{}, ErrUnknown
}

func (fixedSource) Check(context.Context, Identity) error { return nil }

// The log gets the reason for every refusal. The client gets it unless it would reveal a user or
// the configuration.
func TestRefusalsNameTheirReason(t *testing.T) {
	var logged string
	f := newFixture(t, func(o *Options) {
		o.Refused = func(_ *http.Request, reason string) { logged = reason }
		o.Sources = append([]Source{fixedSource{
			"old":       {err: &ExplainedRefusal{Message: "it expired", Detail: "a detail"}},
			"groupless": {id: Identity{User: policy.User{Name: "company:ann"}, GroupsProblem: "no groups claim"}},
		}}, o.Sources...)
	})
	for login, want := range map[string][2]string{
		"x:old":       {"it expired", "it expired: a detail"},
		"alice:wrong": {"wrong user or password", "alice: wrong user or password"},
		"hunter2:x":   {"wrong user or password", "wrong user or password"},
		"bob:bob":     {"bob may not push here", "push denied: no rule permits it"},
		f.token(t, "x:groupless", "repository:shop/app:push"): {"company:ann may not push here; no groups claim", "push denied: no rule permits it; no groups claim"},
		"": {errScheme.Error(), ""},
	} {
		logged = ""
		_, err := f.Authorize(request(login), of("shop/app", "push"))
		var refusal *api.Refusal
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, want, [2]string{refusal.Message, logged})
	}
}

func TestCatalogNeedsALoginIfNothingIsPublic(t *testing.T) {
	f := newFixture(t, nil)
	catalog := []api.Access{{Type: "registry", Name: "catalog", Action: "*"}}
	anonymous := f.token(t, "", "registry:catalog:*")
	status, _ := f.status(anonymous, catalog)
	require.Equal(t, http.StatusOK, status)

	require.NoError(t, f.SetRules(&policy.Access{Rules: rules.Rules[1:]}))
	status, _ = f.status(anonymous, catalog)
	require.Equal(t, http.StatusUnauthorized, status)
	status, _ = f.status("bob:bob", catalog)
	require.Equal(t, http.StatusOK, status)
}

// formerCache is a policy.FormerCache that hides every repository.
type formerCache struct{ err error }

func (formerCache) MayBePrivate(string) bool  { return true }
func (f formerCache) CheckKnown(string) error { return f.err }

func TestOutageIsNoDenialInAFormerCache(t *testing.T) {
	t.Parallel()
	status := func(former formerCache) (int, string) {
		f := newFixture(t, func(opt *Options) {
			opt.Rules = &policy.Access{Rules: rules.Rules, Private: policy.Private{Former: former}}
		})
		return f.status("", of("public/app", Pull))
	}
	code, _ := status(formerCache{})
	require.Equal(t, http.StatusUnauthorized, code)
	_, text := status(formerCache{err: errors.New("no quorum")})
	require.Equal(t, "no quorum", text)
}

func TestDeniedRequestIsRecordedWithItsTag(t *testing.T) {
	f := newFixture(t, nil)
	for _, path := range []string{"/v2/bank/manifests/1.2", "/v2/bank/manifests/tags/list"} {
		r := request("bob:bob")
		r.URL.Path = path
		_, err := f.Authorize(r, of("bank", "pull"))
		require.Error(t, err)
	}
	text := filetest.Read(t, f.audit)
	require.Contains(t, text, `"repository":"bank","tags":["1.2"]`)
	require.Equal(t, 1, strings.Count(text, `"tags"`))
}
