package remote

import (
	"context"
	"errors"
	"net/http"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
)

// tryRenewing sends a request, and repeats it once with a new bearer token if upstream has refused
// a cached one. Package auth does so only after a challenge, but ECR Public answers an expired
// token with a plain 400.
func (u *Endpoint) tryRenewing(shared *auth.Client, req *http.Request) (*http.Response, error) {
	tokens := &requestTokens{Cache: shared.Cache}
	client := *shared
	client.Cache = tokens
	resp, err := u.try(&client, req)
	if tokens.reused == "" || !mayBeExpiredToken(err) {
		return resp, err
	}
	tokens.refused = tokens.reused
	return u.try(&client, req)
}

func mayBeExpiredToken(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	if !ok || errors.Is(err, errRedirectTarget) {
		return false
	}
	return failed.IsDenied() || failed.Status == http.StatusBadRequest
}

// requestTokens is one request's view of the shared cache of tokens.
type requestTokens struct {
	auth.Cache
	reused  string // the cached bearer token that was sent, or "" if a new one was requested
	refused string // a bearer token that is treated as missing
}

func (t *requestTokens) GetToken(ctx context.Context, registry string, scheme auth.Scheme, key string) (string, error) {
	token, err := t.Cache.GetToken(ctx, registry, scheme, key)
	if err != nil {
		return token, err
	}
	if scheme != auth.SchemeBearer {
		return token, nil
	}
	if token == t.refused {
		return "", errdef.ErrNotFound
	}
	t.reused = token
	return token, nil
}

func (t *requestTokens) Set(ctx context.Context, registry string, scheme auth.Scheme, key string, fetch func(context.Context) (string, error)) (string, error) {
	if scheme == auth.SchemeBearer {
		t.reused = ""
	}
	return t.Cache.Set(ctx, registry, scheme, key, fetch)
}
