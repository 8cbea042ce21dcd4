package login

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// A byte-order mark in the key file neither hides a key nor prevents startup.
func TestTokenKeysWithByteOrderMark(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	set := file("jwks.json", "\ufeff"+`{"keys":[{"kty":"EC","crv":"P-256","kid":"k","x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}`)
	newer := file("newer.json", `{"keys":[{"kty":"OKP","crv":"X448","kid":"z","x":"AA"},{"kty":"EC","crv":"P-256","kid":"k","x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}`)
	unknown := file("unknown.json", `{"keys":[{"kty":"OKP","crv":"X448","kid":"z","x":"AA"}]}`)
	empty := file("empty.pem", "")
	check := func(token config.Token) error {
		token.Realm, token.Service, token.Issuer = "http://127.0.0.1:1/token", "s", "i"
		c := &config.Config{Auth: config.Auth{Token: &token}}
		_, err := NewMethods(c, slog.New(slog.DiscardHandler))
		return err
	}
	t.Setenv("TMPDIR", dir)
	require.NoError(t, check(config.Token{JWKS: set}))
	require.NoError(t, check(config.Token{JWKS: newer}), "one key is of an unknown type")
	require.ErrorContains(t, check(config.Token{JWKS: unknown}), "auth.token")
	require.NoError(t, check(config.Token{JWKS: set, RootCertBundle: empty}), "one of the two has a key")
	require.ErrorContains(t, check(config.Token{RootCertBundle: empty}), "auth.token.rootcertbundle: "+empty+" holds no certificate")
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, left, 4, "no copy stays")
}

// A token server can rotate the keys at its URL, and Close ends their polling.
func TestTokenKeysFromAURL(t *testing.T) {
	var published atomic.Pointer[jose.JSONWebKeySet]
	rotate := func(id string) (token string) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		require.NoError(t, err)
		private := jose.JSONWebKey{Key: key, KeyID: id}
		published.Store(&jose.JSONWebKeySet{Keys: []jose.JSONWebKey{private.Public()}})
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: private}, nil)
		require.NoError(t, err)
		token, err = jwt.Signed(signer).Claims(jwt.Claims{Issuer: "i", Audience: jwt.Audience{"s"}, Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour))}).Serialize()
		require.NoError(t, err)
		return token
	}
	first := rotate("first")
	running := goleak.IgnoreCurrent()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(published.Load())
	}))
	c := &config.Config{Auth: config.Auth{Token: &config.Token{
		Realm: server.URL, Service: "s", Issuer: "i", JWKS: server.URL, JWKSRefreshInterval: new(10 * time.Millisecond),
	}}}
	require.NoError(t, CheckTokenKeys(&c.Auth))
	methods, err := NewMethods(c, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.True(t, methods.AcceptsExternal(t.Context(), first))

	second := rotate("second")
	require.Eventually(t, func() bool { return !methods.AcceptsExternal(t.Context(), first) }, time.Minute, 10*time.Millisecond)
	require.True(t, methods.AcceptsExternal(t.Context(), second))
	methods.Close()
	server.Close()
	goleak.VerifyNone(t, running)
}
