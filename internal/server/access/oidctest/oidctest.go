// Package oidctest runs OpenID Connect issuers on loopback for tests. A test issuer can even use
// the URL of a public service, such as GitHub; see Issuer.Dial.
package oidctest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

// Issuer is an OpenID Connect issuer that signs any claims that a test asks for.
type Issuer struct {
	URL string
	// CAs is a pool with which clients can verify the issuer's TLS certificate. PEM is that
	// certificate in PEM format.
	CAs *x509.CertPool
	PEM []byte
	// Handler, if not nil, replaces the issuer's default handler.
	Handler http.Handler
	// Person returns the claims of the user who signs in with a browser. The issuer adds the claims
	// iss, aud, nonce, and exp itself.
	Person func() Claims
	// Info holds the claims that the user info endpoint returns. If it is nil, the issuer does not
	// advertise that endpoint.
	Info Claims
	// ClientSecret, if set, must be sent to the token endpoint with Basic authentication.
	ClientSecret string

	t        testing.TB
	server   *httptest.Server
	mu       sync.Mutex
	document oidctest.Server
	key      *ecdsa.PrivateKey
	keyID    string
	requests int
	down     bool
	codes    map[string]url.Values // authorization requests by code
}

// Start runs an issuer until the end of the test. An empty issuerURL means the address that the
// issuer listens on.
func Start(t testing.TB, issuerURL string) *Issuer {
	t.Helper()
	i := &Issuer{t: t, CAs: x509.NewCertPool()}
	i.Rotate()
	i.server = httptest.NewUnstartedServer(nil)
	i.URL = cmp.Or(issuerURL, "https://"+i.server.Listener.Addr().String())
	i.document.SetIssuer(i.URL)
	u, err := url.Parse(i.URL)
	require.NoError(t, err)
	i.server.Config.Handler = http.StripPrefix(u.Path, http.HandlerFunc(i.serve))
	i.server.TLS = &tls.Config{Certificates: []tls.Certificate{i.certificate(u.Hostname())}}
	i.server.StartTLS()
	t.Cleanup(i.server.Close)
	return i
}

func (i *Issuer) certificate(name string) tls.Certificate {
	pair := certtest.Issue(i.t, nil, x509.Certificate{DNSNames: []string{name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true})
	i.PEM = pair.CertPEM
	i.CAs.AddCert(pair.Cert)
	return pair.TLS()
}

func (i *Issuer) serve(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	i.requests++
	down := i.down
	handler := i.Handler
	document := i.document
	i.mu.Unlock()
	switch {
	case down:
		panic(http.ErrAbortHandler)
	case handler != nil:
		handler.ServeHTTP(w, r)
	case r.URL.Path == "/auth":
		i.authorize(w, r)
	case r.URL.Path == "/token":
		i.redeem(w, r)
	case r.URL.Path == "/userinfo" && r.Header.Get("Authorization") == "Bearer "+accessToken:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(i.Info)
	case r.URL.Path == "/.well-known/openid-configuration" && i.Info != nil:
		i.describe(w, r, &document)
	default:
		document.ServeHTTP(w, r)
	}
}

const accessToken = "access"

// describe adds the user info endpoint to the discovery document.
func (i *Issuer) describe(w http.ResponseWriter, r *http.Request, document http.Handler) {
	out := httptest.NewRecorder()
	document.ServeHTTP(out, r)
	var description Claims
	require.NoError(i.t, json.Unmarshal(out.Body.Bytes(), &description))
	description["userinfo_endpoint"] = i.URL + "/userinfo"
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(description)
}

// authorize is the authorization endpoint (RFC 6749, 4.1.1).
func (i *Issuer) authorize(w http.ResponseWriter, r *http.Request) {
	wanted := r.URL.Query()
	back, err := url.Parse(wanted.Get("redirect_uri"))
	if err != nil || wanted.Get("response_type") != "code" || wanted.Get("code_challenge_method") != "S256" {
		http.Error(w, "expected a request for a code with an S256 challenge", http.StatusBadRequest)
		return
	}
	code := rand.Text()
	i.mu.Lock()
	if i.codes == nil {
		i.codes = make(map[string]url.Values)
	}
	i.codes[code] = wanted
	i.mu.Unlock()
	back.RawQuery = url.Values{"code": {code}, "state": wanted["state"]}.Encode()
	http.Redirect(w, r, back.String(), http.StatusFound)
}

// redeem is the token endpoint (RFC 6749, 4.1.3, and RFC 7636, 4.6).
func (i *Issuer) redeem(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if _, secret, _ := r.BasicAuth(); i.ClientSecret != "" && secret != i.ClientSecret {
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = io.WriteString(w, `{"error":"invalid_client"}`)
		return
	}
	code := r.PostFormValue("code")
	i.mu.Lock()
	wanted := i.codes[code]
	delete(i.codes, code)
	i.mu.Unlock()
	sum := sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
	if wanted == nil || base64.RawURLEncoding.EncodeToString(sum[:]) != wanted.Get("code_challenge") || r.PostFormValue("redirect_uri") != wanted.Get("redirect_uri") {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, `{"error":"invalid_grant"}`)
		return
	}
	now := time.Now()
	token := i.Token(Claims{"iss": i.URL, "aud": wanted.Get("client_id"), "nonce": wanted.Get("nonce"), "exp": now.Add(time.Minute).Unix()}.With(i.Person()))
	_ = json.NewEncoder(w).Encode(map[string]any{"access_token": accessToken, "token_type": "Bearer", "id_token": token})
}

// Dial connects to the test issuer, whichever address is requested. It is for clients that would
// otherwise connect to the public service whose name the issuer uses.
func (i *Issuer) Dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", i.server.Listener.Addr().String())
}

// Rotate replaces the issuer's key.
func (i *Issuer) Rotate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(i.t, err)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.key, i.keyID = key, rand.Text()
	i.document.PublicKeys = []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: i.keyID, Algorithm: oidc.ES256}}
}

// SetDown controls whether the issuer drops all connections.
func (i *Issuer) SetDown(down bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.down = down
}

// Requests returns the number of requests so far.
func (i *Issuer) Requests() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.requests
}

// Claims are the claims of a token.
type Claims map[string]any

// With returns a copy of c with more claims added. A nil value removes a claim.
func (c Claims) With(more Claims) Claims {
	all := maps.Clone(c)
	maps.Copy(all, more)
	maps.DeleteFunc(all, func(_ string, v any) bool { return v == nil })
	return all
}

// Token returns a token signed by the issuer.
func (i *Issuer) Token(c Claims) string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return Sign(i.t, i.key, i.keyID, oidc.ES256, c)
}

// KeyID returns the ID of the issuer's key.
func (i *Issuer) KeyID() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.keyID
}

// Sign returns a token with the claims c, signed with the given key instead of an issuer's key.
func Sign(t testing.TB, key any, keyID, algorithm string, c Claims) string {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	require.NoError(t, e.Encode(c))
	return oidctest.SignIDToken(key, keyID, algorithm, text.String())
}

// GitHub returns the claims of a GitHub Actions token, as documented at
// https://docs.github.com/actions/reference/security/oidc.
func GitHub(audience, repository string, ownerID int, now time.Time) Claims {
	return Claims{
		"iss": "https://token.actions.githubusercontent.com", "aud": audience, "sub": "repo:" + repository + ":ref:refs/heads/main",
		"repository": repository, "repository_owner_id": fmt.Sprint(ownerID), "ref": "refs/heads/main", "event_name": "push",
		"iat": now.Unix(), "nbf": now.Add(-5 * time.Minute).Unix(), "exp": now.Add(5 * time.Minute).Unix(),
	}
}
