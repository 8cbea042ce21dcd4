package login

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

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
