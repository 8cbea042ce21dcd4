package login

import (
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/distribution/distribution/v3/registry/auth/token"
	"github.com/go-jose/go-jose/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// asymmetricAlgorithms are the algorithms that Distribution accepts by default.
var asymmetricAlgorithms = []jose.SignatureAlgorithm{
	jose.EdDSA, jose.RS256, jose.RS384, jose.RS512, jose.ES256, jose.ES384, jose.ES512, jose.PS256, jose.PS384, jose.PS512,
}

// bundleTokens verifies tokens that have no certificate chain (x5c), by trying each key in
// auth.token.rootcertbundle. Distribution requires the chain, but not every issuer includes it.
type bundleTokens struct {
	keys       []crypto.PublicKey
	algorithms []jose.SignatureAlgorithm
	issuer     string
	service    string
}

func newBundleTokens(t *config.Token) (*bundleTokens, error) {
	certs, err := credentials.ReadCertificates(t.RootCertBundle)
	if err != nil {
		return nil, fmt.Errorf("auth.token.rootcertbundle: %w", err)
	}
	b := &bundleTokens{issuer: t.Issuer, service: t.Service}
	for _, cert := range certs {
		b.keys = append(b.keys, cert.PublicKey)
	}
	b.algorithms = slices.Clone(asymmetricAlgorithms)
	if len(t.SigningAlgorithms) > 0 {
		b.algorithms = slices.DeleteFunc(b.algorithms, func(a jose.SignatureAlgorithm) bool { return !slices.Contains(t.SigningAlgorithms, string(a)) })
	}
	return b, nil
}

// authorize verifies the request's bearer token, and returns the token's subject as user. allowed
// is true if the token grants all of the given permissions. verified is false if the token is
// invalid, or is of a kind that bundleTokens does not handle. If verified is false, the caller must
// pass the request to Distribution's verifier.
func (b *bundleTokens) authorize(r *http.Request, permissions []api.Access) (user string, allowed, verified bool) {
	if b == nil {
		return "", false, false
	}
	scheme, raw, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return "", false, false
	}
	t, err := token.NewToken(raw, b.algorithms)
	if err != nil || len(t.JWT.Headers) == 0 || t.JWT.Headers[0].JSONWebKey != nil {
		return "", false, false
	}
	if _, err := t.JWT.Headers[0].Certificates(x509.VerifyOptions{}); !errors.Is(err, jose.ErrMissingX5cHeader) {
		return "", false, false
	}
	for _, key := range b.keys {
		var claims token.ClaimSet
		if t.JWT.Claims(key, &claims) == nil && b.valid(&claims) {
			return claims.Subject, covers(&claims, permissions), true
		}
	}
	return "", false, false
}

func (b *bundleTokens) valid(c *token.ClaimSet) bool {
	now := time.Now()
	return c.Issuer == b.issuer && slices.Contains(c.Audience, b.service) &&
		!now.After(time.Unix(c.Expiration, 0).Add(token.Leeway)) && !now.Before(time.Unix(c.NotBefore, 0).Add(-token.Leeway))
}

// covers reports whether a token grants every permission in access.
func covers(c *token.ClaimSet, access []api.Access) bool {
	for _, a := range access {
		if !slices.ContainsFunc(c.Access, func(given *token.ResourceActions) bool {
			return given.Type == a.Type && given.Name == a.Name && (slices.Contains(given.Actions, a.Action) || slices.Contains(given.Actions, "*"))
		}) {
			return false
		}
	}
	return true
}
