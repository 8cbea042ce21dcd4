package server_test

import (
	"crypto/ecdsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/registry/auth/token"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

// newCertificate writes a certificate for a name, and its key.
func newCertificate(t *testing.T, dir, name string) (key *ecdsa.PrivateKey, certFile, keyFile string) {
	t.Helper()
	pair := certtest.Issue(t, nil, x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{"localhost"}})
	certFile, keyFile = pair.Write(t, dir)
	return pair.Key, certFile, keyFile
}

// A token signed by any key in the bundle is accepted, whether or not it identifies the key.
func TestTokenWithoutCertificates(t *testing.T) {
	t.Parallel()
	key, cert, _ := newCertificate(t, t.TempDir(), "issuer")
	other, _, _ := newCertificate(t, t.TempDir(), "another")
	r := configFile{
		elliptics: oneGroup(t),
		more:      fmt.Sprintf("auth: {token: {realm: 'http://127.0.0.1:1/token', service: s, issuer: i, rootcertbundle: %q}}", cert),
	}.start(t)
	good := token.ClaimSet{
		Issuer: "i", Audience: token.AudienceList{"s"}, Subject: "alice",
		NotBefore: time.Now().Add(-time.Minute).Unix(), Expiration: time.Now().Add(time.Hour).Unix(),
		Access: []*token.ResourceActions{{Type: "repository", Name: "hello", Actions: []string{"pull"}}},
	}
	scheme, refusal := "Bearer", ""
	status := func(method, path string, key *ecdsa.PrivateKey, change func(*token.ClaimSet)) int {
		claims := good
		if change != nil {
			change(&claims)
		}
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
		require.NoError(t, err)
		raw, err := jwt.Signed(signer).Claims(claims).Serialize()
		require.NoError(t, err)
		resp := anonymous(t).Do(method, r.url+path, nil, "Authorization", scheme+" "+raw)
		if resp.StatusCode == http.StatusUnauthorized {
			refusal = resp.Header.Get("WWW-Authenticate")
			require.Contains(t, refusal, "Bearer realm=")
		}
		return resp.StatusCode
	}
	require.Equal(t, 200, status("GET", "/v2/", key, nil))
	require.Equal(t, 404, status("GET", "/v2/hello/tags/list", key, nil))
	require.Equal(t, 401, status("POST", "/v2/hello/blobs/uploads/", key, nil), "it may only pull")
	require.Equal(t, 401, status("GET", "/v2/other/tags/list", key, nil))
	require.Contains(t, refusal, `error="insufficient_scope",error_description="authentication required: log in`)
	require.Equal(t, 401, status("GET", "/v2/", other, nil))
	require.Contains(t, refusal, `error="invalid_token"`)
	require.Equal(t, 401, status("GET", "/v2/", key, func(c *token.ClaimSet) { c.Issuer = "x" }))
	require.Equal(t, 401, status("GET", "/v2/", key, func(c *token.ClaimSet) { c.Audience = token.AudienceList{"x"} }))
	require.Equal(t, 401, status("GET", "/v2/", key, func(c *token.ClaimSet) { c.Expiration = time.Now().Add(-time.Hour).Unix() }))
	require.Equal(t, 401, status("GET", "/v2/", key, func(c *token.ClaimSet) { c.NotBefore = time.Now().Add(time.Hour).Unix() }))
	scheme = "bearer" // RFC 9110, 11.1
	require.Equal(t, 200, status("GET", "/v2/", key, nil))
}
