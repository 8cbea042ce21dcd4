package remote

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
)

// catalogKey is appended to the registry's name in the cache of tokens, for requests that concern
// no repository. The cache keeps one scheme for each name, and Harbor requires the password for its
// catalog. It hashes every password that it gets, so the other requests must keep using tokens.
const catalogKey = " catalog"

// refusedTokenTTL is how long a refused token is ignored, unless its server issues it again.
const refusedTokenTTL = 365 * 24 * time.Hour

// tryRenewing sends a request, and repeats it once without a cached bearer token that upstream has
// refused. Package auth renews a token only if a Bearer challenge leads to a new one. But Harbor
// answers an expired token with a Basic challenge, ECR Public with a plain 400, and nvcr.io with a
// token server that refuses anonymous clients.
func (u *Endpoint) tryRenewing(shared *auth.Client, req *http.Request, isForCatalog bool) (*http.Response, error) {
	tokens := &requestTokens{Cache: shared.Cache, refused: &u.refusedTokens}
	if isForCatalog {
		tokens.suffix = catalogKey
	}
	client := *shared
	client.Cache = tokens
	resp, err := u.try(&client, req)
	if tokens.reused != "" && mayBeExpiredToken(err) {
		tokens.discardReused()
		tokens.reused = ""
		resp, err = u.try(&client, req)
	}
	if !tokens.isServerBroken {
		return resp, err
	}
	// Harbor before 2.14 names its token server by its configured host name, which may be outdated.
	password, unknown := shared.Cache.GetToken(req.Context(), u.URL.Host+catalogKey, auth.SchemeBasic, "")
	if unknown != nil {
		return nil, err
	}
	return u.switchToPassword(shared, req, password)
}

// switchToPassword sends a request with the encoded password that upstream has requested for its
// catalog. If upstream accepts it, later requests use the password too.
func (u *Endpoint) switchToPassword(shared *auth.Client, req *http.Request, password string) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Basic "+password)
	resp, err := u.try(shared, req)
	if err != nil {
		return nil, err
	}
	fetch := func(context.Context) (string, error) { return password, nil }
	_, _ = shared.Cache.Set(req.Context(), u.URL.Host, auth.SchemeBasic, "", fetch) // The next request tries again.
	return resp, nil
}

// errTokenRefused means that upstream has answered a cached token with a Basic challenge.
var errTokenRefused = errors.New("it refuses the token")

func mayBeExpiredToken(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	if !ok || errors.Is(err, errRedirectTarget) || failed.IsInvalidName() {
		return false
	}
	return failed.IsDenied() || failed.Status == http.StatusBadRequest
}

// requestTokens is one request's view of the shared cache of tokens.
type requestTokens struct {
	auth.Cache
	suffix         string // catalogKey or ""
	reused         string // the cached bearer token that was sent, or "" if a new one has replaced it
	isServerBroken bool   // the token server has failed, other than by a denial or a rate limit
	// refused holds the bearer tokens that are treated as missing, because the cache cannot forget.
	refused *expiring.Map[struct{}]
}

func (t *requestTokens) discardReused() { t.refused.Put(t.reused, struct{}{}, refusedTokenTTL) }

func (t *requestTokens) GetScheme(ctx context.Context, registry string) (auth.Scheme, error) {
	return t.Cache.GetScheme(ctx, registry+t.suffix)
}

func (t *requestTokens) GetToken(ctx context.Context, registry string, scheme auth.Scheme, key string) (string, error) {
	token, err := t.Cache.GetToken(ctx, registry+t.suffix, scheme, key)
	if err != nil {
		return token, err
	}
	if scheme != auth.SchemeBearer {
		return token, nil
	}
	if _, isRefused := t.refused.Get(token); isRefused {
		return "", errdef.ErrNotFound
	}
	t.reused = token
	return token, nil
}

func (t *requestTokens) Set(ctx context.Context, registry string, scheme auth.Scheme, key string, fetch func(context.Context) (string, error)) (string, error) {
	if scheme == auth.SchemeBasic && t.reused != "" {
		return "", errTokenRefused
	}
	token, err := t.Cache.Set(ctx, registry+t.suffix, scheme, key, fetch)
	t.isServerBroken = err != nil && scheme == auth.SchemeBearer && !isTokenRefusal(err)
	if err != nil {
		if t.reused != "" {
			t.discardReused()
		}
		return "", err
	}
	t.refused.Remove(token)
	t.reused = ""
	return token, nil
}

// isTokenRefusal reports whether a token server has deliberately withheld a token.
func isTokenRefusal(err error) bool {
	response, ok := errors.AsType[*errcode.ErrorResponse](err)
	return ok && slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}, response.StatusCode)
}
