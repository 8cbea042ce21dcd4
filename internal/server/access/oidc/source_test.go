package oidc

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

const github = "https://token.actions.githubusercontent.com"

// clock is a wall clock that a test moves.
type clock struct{ passed atomic.Int64 }

var began = time.Now()

func (c *clock) now() time.Time          { return began.Add(time.Duration(c.passed.Load())) }
func (c *clock) advance(d time.Duration) { c.passed.Add(int64(d)) }

func source(t *testing.T, i *oidctest.Issuer, c *clock, issuers ...Issuer) *Source {
	for n := range issuers {
		issuers[n].URL, issuers[n].CAs = i.URL, i.CAs
	}
	s := New(issuers, Options{Dial: i.Dial, Now: c.now})
	t.Cleanup(s.Close)
	return s
}

var acme = Issuer{Name: "github", Audience: "registry.example.com", Claims: map[string][]string{"repository_owner_id": {"1234567890123"}}, User: "repository"}

const acmeID = 1234567890123

func TestGitHub(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	s := source(t, server, now, acme)
	job := oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now())
	for _, user := range []string{"github", "", "anybody"} {
		id, err := s.Login(t.Context(), user, server.Token(job))
		require.NoError(t, err)
		require.Equal(t, policy.User{Name: "github:acme/shop"}, id.User)
		require.WithinDuration(t, now.now().Add(5*time.Minute+leeway), id.Expires, time.Second)
		require.NoError(t, s.Check(t.Context(), id))
	}
	_, err := s.Login(t.Context(), "github", "acme/shop:"+server.Token(job))
	require.NoError(t, err, "Basic authentication splits the name at its colon")

	untrustedKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	none := func(part string) string { return base64.RawURLEncoding.EncodeToString([]byte(part)) }
	for what, c := range map[string]struct{ token, want string }{
		"another audience":      {server.Token(job.With(oidctest.Claims{"aud": "sigstore"})), "audience"},
		"no audience":           {server.Token(job.With(oidctest.Claims{"aud": nil})), "audience"},
		"another owner":         {server.Token(job.With(oidctest.Claims{"repository_owner_id": "2"})), "repository_owner_id"},
		"no owner":              {server.Token(job.With(oidctest.Claims{"repository_owner_id": nil})), "repository_owner_id"},
		"the owner in a text":   {server.Token(job.With(oidctest.Claims{"repository_owner_id": "12345678901234"})), "repository_owner_id"},
		"no repository":         {server.Token(job.With(oidctest.Claims{"repository": nil})), "not a valid user name"},
		"several repositories":  {server.Token(job.With(oidctest.Claims{"repository": []string{"a", "b"}})), "not a valid user name"},
		"a name with a newline": {server.Token(job.With(oidctest.Claims{"repository": "a\nb"})), "not a valid user name"},
		"it has expired":        {server.Token(job.With(oidctest.Claims{"exp": now.now().Add(-leeway - time.Second).Unix()})), "expired"},
		"it never expires":      {server.Token(job.With(oidctest.Claims{"exp": nil})), "expired"},
		"it is from tomorrow":   {server.Token(job.With(oidctest.Claims{"nbf": now.now().Add(24 * time.Hour).Unix()})), "before"},
		"another key":           {oidctest.Sign(t, untrustedKey, server.KeyID(), "ES256", job), "signature"},
		"another issuer":        {server.Token(job.With(oidctest.Claims{"iss": "https://evil.example.com"})), "not in auth.oidc"},
		"no signature":          {none(`{"alg":"none"}`) + "." + none(`{"iss":"`+github+`","aud":"registry.example.com"}`) + ".", "malformed"},
		"the public key as a secret": {
			oidctest.Sign(t, server.PEM, server.KeyID(), "HS256", job), "malformed",
		},
	} {
		_, err := s.Login(t.Context(), "github", c.token)
		require.ErrorIs(t, err, access.ErrRefused, what)
		require.ErrorContains(t, err, c.want, what)
		require.NotContains(t, err.Error(), "\n", what)
		require.NotContains(t, err.Error(), c.token, what)
	}
	for _, password := range []string{"", "secret", "a.b.c", "a.b", "eyJ.eyJ.", strings.Repeat("a", 1<<20), "..", "e30.e30.e30"} {
		_, err := s.Login(t.Context(), "github", password)
		require.ErrorIs(t, err, access.ErrUnknown, "it may be another source's")
	}
	for _, name := range []string{"", "alice", "robot:ci", "gitlab:acme/shop", "github"} {
		require.ErrorIs(t, s.Check(t.Context(), access.Identity{User: policy.User{Name: name}}), access.ErrUnknown, name)
	}
}

// Tokens are accepted despite a small clock skew.
func TestClockSkew(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	s := source(t, server, now, acme)
	job := server.Token(oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now()))
	now.advance(5*time.Minute + leeway - time.Second)
	_, err := s.Login(t.Context(), "", job)
	require.NoError(t, err)
	now.advance(2 * time.Second)
	_, err = s.Login(t.Context(), "", job)
	var explained *access.ExplainedRefusal
	require.ErrorAs(t, err, &explained)
	require.Contains(t, explained.Message, "expired at")
	now.advance(-9 * time.Minute)
	_, err = s.Login(t.Context(), "", job)
	require.NoError(t, err)
}

// User names and groups can come from nested claims. An issuer cannot impersonate users or groups
// from another source.
func TestIdentity(t *testing.T) {
	server, now := oidctest.Start(t, "https://keycloak.example.com/realms/acme"), new(clock)
	claims := oidctest.Claims{
		"iss": server.URL, "aud": []string{"account", "registry"}, "sub": "6fd1", "exp": now.now().Add(time.Minute).Unix(),
		"preferred_username": "ann", "groups": []any{"staff", "group:leads", "bad\x00", "", 7, nil, map[string]any{}},
		"realm_access": map[string]any{"roles": []string{"admin"}}, "https://acme.example/team": "blue", "admin": true,
		"kubernetes.io": map[string]any{"namespace": "shop"}, "email": "ann@example.com",
	}
	for _, c := range []struct {
		issuer Issuer
		more   oidctest.Claims
		want   policy.User
		err    string
	}{
		{issuer: Issuer{}, want: policy.User{Name: "company:6fd1"}},
		{issuer: Issuer{User: "preferred_username", Groups: "groups"}, want: policy.User{Name: "company:ann", Groups: []string{"company:staff", "company:group:leads", "company:7"}}},
		{issuer: Issuer{User: "kubernetes.io.namespace", Groups: "realm_access.roles"}, want: policy.User{Name: "company:shop", Groups: []string{"company:admin"}}},
		{issuer: Issuer{Groups: "https://acme.example/team"}, want: policy.User{Name: "company:6fd1", Groups: []string{"company:blue"}}},
		{issuer: Issuer{Groups: "missing"}, want: policy.User{Name: "company:6fd1"}},
		{issuer: Issuer{Claims: map[string][]string{"admin": {"true"}, "groups": {"boss", "staff"}}}, want: policy.User{Name: "company:6fd1"}},
		{issuer: Issuer{Claims: map[string][]string{"groups": {"boss"}}}, err: `claim groups`},
		{issuer: Issuer{Claims: map[string][]string{"groups": nil}}, err: `claim groups`},
		{issuer: Issuer{User: "email"}, err: "not verified"},
		{issuer: Issuer{User: "email"}, more: oidctest.Claims{"email_verified": false}, err: "not verified"},
		{issuer: Issuer{User: "email"}, more: oidctest.Claims{"email_verified": true}, want: policy.User{Name: "company:ann@example.com"}},
		{issuer: Issuer{User: "preferred_username"}, more: oidctest.Claims{"preferred_username": "robot:ci"}, want: policy.User{Name: "company:robot:ci"}},
		{issuer: Issuer{User: "preferred_username"}, more: oidctest.Claims{"preferred_username": " ann"}, err: "not a valid user name"},
		{issuer: Issuer{User: "groups"}, err: "not a valid user name"},
	} {
		c.issuer.Name, c.issuer.Audience = "company", "registry"
		id, err := source(t, server, now, c.issuer).Login(t.Context(), "", server.Token(claims.With(c.more)))
		if c.err != "" {
			require.ErrorIs(t, err, access.ErrRefused, "%+v", c)
			require.ErrorContains(t, err, c.err)
			continue
		}
		require.NoError(t, err, "%+v", c)
		require.Equal(t, c.want, id.User)
	}
}

// Two configuration entries for the same issuer can admit the CI jobs of two repository owners,
// each under a different name.
func TestSameIssuerTwice(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	partner := acme
	partner.Name, partner.Claims = "partner", map[string][]string{"repository_owner_id": {"2"}}
	s := source(t, server, now, acme, partner)
	for owner, want := range map[int]string{acmeID: "github:x/y", 2: "partner:x/y"} {
		id, err := s.Login(t.Context(), "", server.Token(oidctest.GitHub("registry.example.com", "x/y", owner, now.now())))
		require.NoError(t, err)
		require.Equal(t, want, id.Name)
	}
	_, err := s.Login(t.Context(), "", server.Token(oidctest.GitHub("registry.example.com", "x/y", 3, now.now())))
	require.ErrorIs(t, err, access.ErrRefused)
}

// Key rotation works, and valid tokens are still accepted while the issuer is down.
func TestRotationAndOutage(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	s := source(t, server, now, acme)
	job := func() string {
		return server.Token(oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now()))
	}
	server.SetDown(true)
	_, err := s.Login(t.Context(), "", job())
	require.Error(t, err)
	require.NotErrorIs(t, err, access.ErrRefused, "the token cannot be verified yet")
	require.NotErrorIs(t, err, access.ErrUnknown)
	server.SetDown(false)
	now.advance(minRequestInterval)
	old := job()
	_, err = s.Login(t.Context(), "", old)
	require.NoError(t, err)

	now.advance(minRequestInterval)
	server.Rotate()
	_, err = s.Login(t.Context(), "", job())
	require.NoError(t, err, "a new key")
	_, err = s.Login(t.Context(), "", old)
	require.ErrorIs(t, err, access.ErrRefused, "the old key was withdrawn")

	server.SetDown(true)
	for range 5 {
		now.advance(keysLifetime)
		_, err = s.Login(t.Context(), "", job())
		require.NoError(t, err, "the issuer is down")
	}
	server.SetDown(false)
	server.Rotate()
	now.advance(minRequestInterval)
	_, err = s.Login(t.Context(), "", job())
	require.NoError(t, err)
}

// An outage spans the failed attempts, and ends without a login.
func TestOutages(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	s := source(t, server, now, acme)
	login := func() error {
		_, err := s.Login(t.Context(), "", server.Token(oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now())))
		return err
	}
	require.Empty(t, s.Outages(t.Context()))
	require.Zero(t, server.Requests(), "an unused issuer is not contacted")
	require.NoError(t, login())

	server.SetDown(true)
	server.Rotate()
	now.advance(minRequestInterval)
	require.ErrorContains(t, login(), "the current keys cannot be read")
	now.advance(time.Minute)
	outages := s.Outages(t.Context())
	require.Len(t, outages, 1)
	require.Equal(t, acme.Name, outages[0].Issuer)
	require.Equal(t, time.Minute, outages[0].Last.Sub(outages[0].First))

	server.SetDown(false)
	now.advance(minRequestInterval)
	require.Empty(t, s.Outages(t.Context()))
}

// memory is an in-memory implementation of Cache.
type memory struct {
	mu    sync.Mutex
	texts map[string][]byte
	saves int
}

func (m *memory) Load(_ context.Context, issuer string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.texts[issuer], nil
}

func (m *memory) Save(_ context.Context, issuer string, text []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.texts[issuer], m.saves = text, m.saves+1
	return nil
}

// A registry that starts while the issuer is down uses the keys that other registries have stored,
// for up to a week.
func TestStartDuringOutage(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	m := &memory{texts: make(map[string][]byte)}
	job := func() string {
		return server.Token(oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now()))
	}
	login := func() error {
		s := source(t, server, now, acme)
		s.SetCache(m)
		_, err := s.Login(t.Context(), "", job())
		return err
	}
	require.NoError(t, login())
	require.NoError(t, login())
	require.Equal(t, 1, m.saves, "nothing was new")
	server.SetDown(true)
	require.NoError(t, login())
	now.advance(savedLifetime)
	require.Error(t, login())
	server.SetDown(false)
	server.Rotate()
	require.NoError(t, login())
	require.Equal(t, 2, m.saves)
	m.texts[github] = []byte(`{"at":"2099-01-01T00:00:00Z","provider":{"issuer":"https://evil.example.com"},"keys":{}}`)
	server.SetDown(true)
	require.Error(t, login(), "that belongs to another issuer")
}

// The registry soon stops trusting a key that the issuer has withdrawn, even if no token with a new
// key arrives to trigger a refresh.
func TestWithdrawnKey(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	s := source(t, server, now, acme)
	stolen := server.Token(oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now()).With(oidctest.Claims{"exp": now.now().Add(1000 * time.Hour).Unix()}))
	_, err := s.Login(t.Context(), "", stolen)
	require.NoError(t, err)
	server.Rotate()
	now.advance(keysLifetime)
	require.Eventually(t, func() bool {
		_, err := s.Login(t.Context(), "", stolen)
		return err != nil
	}, time.Minute, time.Millisecond)
}

// A Kubernetes issuer has a name that resolves only inside its cluster. Its keys can come from
// another address, or from a file that is reread when it changes.
func TestKeysFromElsewhere(t *testing.T) {
	server, now := oidctest.Start(t, "https://kubernetes.default.svc.cluster.local"), new(clock)
	transport := &http.Transport{DialContext: server.Dial, TLSClientConfig: &tls.Config{RootCAs: server.CAs}}
	t.Cleanup(transport.CloseIdleConnections)
	keys := filepath.Join(t.TempDir(), "keys.json")
	export := func() {
		text, err := get(t.Context(), &http.Client{Transport: transport}, server.URL+"/keys")
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(keys, append([]byte("\ufeff"), text...), 0o600)) // Windows editors add a byte-order mark
	}
	export()
	require.NoError(t, CheckKeys(keys))
	for _, jwks := range []string{server.URL + "/keys", keys} {
		before := server.Requests()
		s := source(t, server, now, Issuer{Name: "kubernetes", Audience: "registry", JWKS: jwks})
		s.SetCache(&memory{texts: make(map[string][]byte)})
		login := func() error {
			now.advance(minRequestInterval)
			_, err := s.Login(t.Context(), "", server.Token(oidctest.Claims{"iss": server.URL, "aud": "registry", "sub": "system:serviceaccount:shop:builder", "exp": now.now().Add(time.Minute).Unix()}))
			return err
		}
		require.NoError(t, login())
		if jwks == keys {
			require.Equal(t, before, server.Requests(), "the issuer is not queried")
		}
		server.Rotate()
		if jwks == keys {
			require.ErrorIs(t, login(), access.ErrRefused)
		}
		export()
		require.NoError(t, login())
	}
	require.NoError(t, os.WriteFile(keys, []byte("{}"), 0o600))
	require.ErrorContains(t, CheckKeys(keys), "keys.json: the key set has no signing key")
}

// Forged tokens cannot make the registry flood the issuer with requests.
func TestForgedKeysDoNotFloodIssuer(t *testing.T) {
	server, now := oidctest.Start(t, github), new(clock)
	s := source(t, server, now, acme)
	untrustedKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	var clients sync.WaitGroup
	for n := range 100 {
		forged := oidctest.Sign(t, untrustedKey, fmt.Sprint(n), "ES256", oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now()))
		clients.Go(func() {
			_, err := s.Login(t.Context(), "", forged)
			require.ErrorIs(t, err, access.ErrRefused)
		})
	}
	clients.Wait()
	require.LessOrEqual(t, server.Requests(), 2, "its description, and its keys")
}

// An invalid, oversized, or redirected response from the issuer causes a descriptive error, not an
// authentication failure.
func TestBadIssuer(t *testing.T) {
	for want, handler := range map[string]http.HandlerFunc{
		"more than": func(w http.ResponseWriter, _ *http.Request) {
			for range 3 * maxResponse / 1000 {
				if _, err := fmt.Fprint(w, strings.Repeat("x", 1000)); err != nil {
					return
				}
			}
		},
		"did not match": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"issuer":"https://evil.example.com"}`)
		},
		"the key set has no signing key": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q,"keys":[{"kty":"oct","k":"c2VjcmV0"},{"kty":"new"},{}]}`, github, github+"/keys")
		},
		"is not a URL": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":"source_test.go"}`, github)
		},
		"from https to http": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://token.actions.githubusercontent.com/", http.StatusFound)
		},
		"500 Internal Server Error": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			fmt.Fprint(w, strings.Repeat("<p>\n", 10_000))
		},
	} {
		server, now := oidctest.Start(t, github), new(clock)
		server.Handler = handler
		_, err := source(t, server, now, acme).Login(t.Context(), "", server.Token(oidctest.GitHub("registry.example.com", "acme/shop", acmeID, now.now())))
		require.ErrorContains(t, err, want)
		require.NotErrorIs(t, err, access.ErrRefused)
		require.Less(t, len(err.Error()), 500)
		var failure api.Failure
		require.ErrorAs(t, err, &failure, "clients are told to retry")
		require.NotContains(t, err.Error(), "\n")
	}
}

func FuzzClaims(f *testing.F) {
	f.Add([]byte(`{"a":{"b.c":["d",1,true]}}`), "a.b.c")
	f.Add([]byte(`{"a.b":null}`), "a.b")
	f.Fuzz(func(t *testing.T, text []byte, name string) {
		var c claims
		if len(name) < 100 && json.Unmarshal(text, &c) == nil {
			c.texts(name)
		}
		issuerOf(string(text))
	})
}

// A groups claim is either used completely, or the identity says why not.
func TestGroupsAreUsedOrExplained(t *testing.T) {
	issuer := Issuer{Name: "company", Groups: "roles"}
	for text, want := range map[string]struct {
		groups  []string
		problem string
	}{
		`"roles": ["a", "b"]`: {groups: []string{"company:a", "company:b"}},
		`"roles": "a"`:        {groups: []string{"company:a"}},
		`"roles": []`:         {},
		`"roles": null`:       {},
		`"roles": {"b": {"1001": "example.test"}, "a": {"1001": "example.test"}}`: {groups: []string{"company:a", "company:b"}},
		`"roles": {"admin": false, "none": {}, "client": {"roles": ["a"]}}`:       {problem: "3 of 3 entries"},
		`"roles": ["a", {"name": "b"}, " c"]`:                                     {[]string{"company:a"}, "2 of 3 entries"},
		`"_claim_names": {"roles": "src1"}`:                                       {problem: "too many groups"},
		`"groups": ["a"]`:                                                         {problem: `lacks the groups claim "roles"`},
	} {
		var c claims
		require.NoError(t, json.Unmarshal([]byte(`{"sub": "ann", `+text+`}`), &c))
		id, err := issuer.identity(c)
		require.NoError(t, err, text)
		require.Equal(t, want.groups, id.Groups, text)
		require.Equal(t, want.problem == "", id.GroupsProblem == "", "%s: %s", text, id.GroupsProblem)
		require.Contains(t, id.GroupsProblem, want.problem, text)
	}
}
