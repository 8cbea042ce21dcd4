package login

import (
	"crypto"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/distribution/distribution/v3/registry/auth/token"
	"github.com/go-jose/go-jose/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// tokenKeys holds the keys of auth.token. It only explains refusals, and never grants access.
// Distribution's verifier has the same error for an unknown key as for an expired token.
type tokenKeys struct {
	issuer string
	roots  *x509.CertPool
	keys   []crypto.PublicKey
}

// readTokenKeys reads the keys of auth.token. It skips a file that is not configured or has no
// keys; tokenChecks reports the files that are unusable.
func readTokenKeys(t *config.Token) tokenKeys {
	k := tokenKeys{issuer: t.Issuer, roots: x509.NewCertPool()}
	certs, _ := credentials.ReadCertificates(t.RootCertBundle)
	for _, cert := range certs {
		k.roots.AddCert(cert)
		k.keys = append(k.keys, cert.PublicKey)
	}
	text, _ := credentials.ReadText(t.JWKS)
	var set jose.JSONWebKeySet
	_ = json.Unmarshal(knownKeys(text), &set)
	for _, key := range set.Keys {
		k.keys = append(k.keys, key.Public().Key)
	}
	return k
}

// lackSignerOf reports whether a request has a bearer token that names the configured issuer, but
// that no trusted key has signed.
func (k tokenKeys) lackSignerOf(r *http.Request) bool {
	t, claims, ok := parseBearer(r)
	if !ok || claims.Issuer != k.issuer {
		return false
	}
	hasSigned := func(key crypto.PublicKey) bool { return t.JWT.Claims(key) == nil }
	if certified, err := t.VerifySigningKey(token.VerifyOptions{Roots: k.roots}); err == nil && hasSigned(certified) {
		return false
	}
	return !slices.ContainsFunc(k.keys, hasSigned)
}

// parseBearer parses the bearer token of a request without verifying it.
func parseBearer(r *http.Request) (t *token.Token, claims token.ClaimSet, ok bool) {
	_, raw, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	t, err := token.NewToken(raw, asymmetricAlgorithms)
	if err == nil {
		err = t.JWT.UnsafeClaimsWithoutVerification(&claims)
	}
	return t, claims, err == nil
}
