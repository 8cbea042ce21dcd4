package access

import (
	"context"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// tokenLifetime is how long a bearer token is valid, unless its identity expires earlier. The
// lifetime is long because a client on a slow link may request its final layer long after it got
// the token. The long lifetime does not delay a revocation, because rules and credentials are
// checked on each request.
const tokenLifetime = 15 * time.Minute

// uploadGrace is how long an expired token can still continue its own uploads, which gives them a
// day in total. Some clients, such as KitOps, send all chunks of a layer with the first token.
const uploadGrace = 24*time.Hour - tokenLifetime

// Scope is the access that a client has requested for a bearer token: a resource, such as a
// repository, and a list of actions, such as pull and push.
type Scope struct {
	Type    string   `json:"type"`
	Name    string   `json:"name"`
	Actions []string `json:"actions"`
}

// maxScopes limits the number of scopes in a token, because the token must fit into an HTTP header.
const maxScopes = 50

// parseScopes parses the scopes of Docker's token authentication. Each string may hold several, as
// in "repository:team/app:pull,push repository:base:pull".
func parseScopes(texts []string) (scopes []Scope, err error) {
	for _, s := range strings.Fields(strings.Join(texts, " ")) {
		kind, rest, ok := strings.Cut(s, ":")
		name, actions, hasActions := strings.CutLast(rest, ":")
		if !ok || !hasActions {
			return nil, errors.New("a scope has the form repository:NAME:pull,push")
		}
		if len(scopes) == maxScopes || len(rest) > 1024 {
			return nil, errors.New("too many scopes for one token")
		}
		// Drop the optional resource class, such as "(plugin)" in "repository(plugin)".
		kind, _, _ = strings.Cut(kind, "(")
		scopes = append(scopes, Scope{kind, name, strings.Split(actions, ",")})
	}
	return scopes, nil
}

// covers reports whether any of a token's scopes includes the resource and the action in a.
func covers(scopes []Scope, a api.Access) bool {
	return slices.ContainsFunc(scopes, func(s Scope) bool {
		return s.Type == a.Type && s.Name == a.Name && slices.ContainsFunc(s.Actions, func(action string) bool {
			return action == "*" || policy.Action(action).Includes(policy.Action(a.Action))
		})
	})
}

// claims are the content of a token, which is signed but not encrypted.
type claims struct {
	jwt.Claims
	Scopes     []Scope  `json:"access"`
	Groups     []string `json:"groups,omitempty"`
	Delegated  bool     `json:"delegated,omitempty"`
	Limits     *Limits  `json:"limits,omitempty"`
	Credential string   `json:"credential,omitempty"`
	// Ends is when the client's identity expires (Identity.Expires). The token's own expiry, in the
	// standard claim exp, may be earlier.
	Ends          *jwt.NumericDate `json:"ends,omitempty"`
	GroupsProblem string           `json:"groups_problem,omitempty"`
	FollowsSignIn bool             `json:"signin,omitempty"`
}

// tokens issues and verifies the signed JWTs that represent a client's identity. The signing key is
// derived from the secret that all registry processes on the same storage share.
type tokens struct {
	secret func(context.Context) ([]byte, error)
	key    atomic.Pointer[[]byte]
	opened *secretCache[claims] // caches verified tokens, because clients reuse a token
}

// temporaryKey is a fallback key for signing tokens. The regular key is derived from a secret in
// the storage. If that secret does not exist yet and the storage is full or read-only, the secret
// cannot be created. temporaryKey then keeps pulls working.
//
// Only this process accepts the tokens that temporaryKey has signed. Once the secret exists, these
// tokens become invalid, and clients have to request new ones.
var temporaryKey = []byte(rand.Text() + rand.Text())

func (t *tokens) signingKey(ctx context.Context) ([]byte, error) {
	if key := t.key.Load(); key != nil {
		return *key, nil
	}
	secret, err := t.secret(ctx)
	if kv.RefusesWrites(err) {
		return temporaryKey, nil
	}
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "elliptics-registry access tokens", 32)
	if err != nil {
		return nil, err
	}
	t.key.Store(&key)
	return key, nil
}

// issuerName distinguishes these tokens from any other tokens that are signed with the same key.
const issuerName = "elliptics-registry"

// issue returns a bearer token for the registry API, and the time at which the token expires.
func (t *tokens) issue(ctx context.Context, id Identity, scopes []Scope, now time.Time) (token string, expires time.Time, err error) {
	return t.sign(ctx, nil, id, scopes, now, now.Add(tokenLifetime))
}

// sign returns a signed JWT with the given audience, identity, and scopes. It also returns the
// token's expiry, which is the earlier of until and the identity's expiry.
func (t *tokens) sign(ctx context.Context, audience jwt.Audience, id Identity, scopes []Scope, now, until time.Time) (token string, expires time.Time, err error) {
	key, err := t.signingKey(ctx)
	if err != nil {
		return "", expires, err
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: key}, (&jose.SignerOptions{}).WithType("JWT"))
	if err != nil {
		return "", expires, err
	}
	expires = until
	c := claims{Scopes: scopes, Delegated: id.Delegated, Limits: id.Limits, Credential: id.Credential, FollowsSignIn: id.FollowsSignIn}
	if !id.FollowsSignIn {
		c.Groups = id.Groups
		c.GroupsProblem = id.GroupsProblem
	}
	if !id.Expires.IsZero() {
		c.Ends = jwt.NewNumericDate(id.Expires)
		if id.Expires.Before(expires) {
			expires = id.Expires
		}
	}
	if audience != nil {
		c.ID = rand.Text() // A random ID distinguishes sessions that start in the same second.
	}
	c.Audience = audience
	c.Issuer = issuerName
	c.Subject = id.Name
	c.IssuedAt = jwt.NewNumericDate(now)
	c.Expiry = jwt.NewNumericDate(expires)
	token, err = jwt.Signed(signer).Claims(c).Serialize()
	return token, expires, err
}

var (
	// errToken is wrapped by all errors for invalid bearer tokens.
	errToken        = errors.New("invalid bearer token")
	errExpiredToken = fmt.Errorf("%w: it has expired; request a new one", errToken)
	errForeignToken = fmt.Errorf("%w: this registry did not issue it for the API; send a password or an OpenID Connect token with Basic authentication", errToken)
)

// open verifies a bearer token for the registry API, and returns the identity and the scopes in it.
// It accepts the token for the period grace after its expiry, unless the identity has expired too.
func (t *tokens) open(ctx context.Context, token string, grace time.Duration) (id Identity, scopes []Scope, err error) {
	c, err := t.verify(ctx, nil, token, time.Now().Add(-grace))
	if err == nil && expired(c.identity()) {
		return Identity{}, nil, errExpiredToken
	}
	return c.identity(), c.Scopes, err
}

func (t *tokens) verify(ctx context.Context, audience jwt.Audience, token string, now time.Time) (c claims, err error) {
	key, err := t.signingKey(ctx)
	if err != nil {
		return claims{}, err
	}
	at := t.opened.sum(token)
	c, known := t.opened.get(at)
	if !known {
		parsed, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{jose.HS256})
		if err != nil || parsed.Claims(key, &c) != nil || c.Issuer != issuerName || c.Expiry == nil {
			return claims{}, errForeignToken
		}
		t.opened.put(at, c)
	}
	if !slices.Equal(c.Audience, audience) {
		return claims{}, errForeignToken
	}
	if !now.Before(c.Expiry.Time()) {
		return claims{}, errExpiredToken
	}
	return c, nil
}

func (c *claims) identity() Identity {
	id := Identity{
		User:   policy.User{Name: c.Subject, Groups: c.Groups, Delegated: c.Delegated},
		Limits: c.Limits, Credential: c.Credential, GroupsProblem: c.GroupsProblem, FollowsSignIn: c.FollowsSignIn,
	}
	if c.Ends != nil {
		id.Expires = c.Ends.Time()
	}
	return id
}
