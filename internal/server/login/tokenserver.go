package login

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
)

var tokenServerFailing = problem.Define("auth-token-server-failing", problem.Critical)

const (
	// TokenServerTimeout limits how long the status waits for the token server.
	TokenServerTimeout = 4 * time.Second
	// maxTokenResponse limits the response of the token server, in bytes.
	maxTokenResponse = 1 << 20
)

// TokenServer watches the server in auth.token. Its failure causes no error here: clients get a
// challenge as usual, and then stay away, or return with a token that looks forged.
type TokenServer struct {
	*config.Token
	verify func(*http.Request, []api.Access) (user string, err error)
	roots  []*x509.Certificate

	accepted, refused atomic.Int64 // when a request was last accepted and refused, in Unix nanoseconds
	isUsed            atomic.Bool  // a client has presented a bearer token
	// wasReachable is true once the realm has answered this process. Only clients need to reach it,
	// so a realm that has never answered proves nothing.
	wasReachable atomic.Bool
}

func newTokenServer(section *config.Token, verify func(*http.Request, []api.Access) (string, error)) *TokenServer {
	roots, _ := credentials.ReadCertificates(section.RootCertBundle) // The key is optional.
	return &TokenServer{Token: section, verify: verify, roots: roots}
}

// authorize verifies a request, and records the result.
func (t *TokenServer) authorize(r *http.Request, wanted []api.Access) (string, error) {
	if strings.HasPrefix(r.Header.Get("Authorization"), "Bearer ") {
		t.isUsed.Store(true)
	}
	user, err := t.verify(r, wanted)
	if err == nil {
		t.accepted.Store(time.Now().UnixNano())
	} else {
		t.refused.Store(time.Now().UnixNano())
	}
	return user, err
}

// Problems reports why no login has succeeded for the period grace. It asks the server for an
// anonymous token, which no client can have tampered with.
func (t *TokenServer) Problems(ctx context.Context, grace time.Duration) (list []problem.Problem) {
	accepted := time.Unix(0, t.accepted.Load())
	areLoginsFailing := t.refused.Load() > accepted.UnixNano() && time.Since(accepted) >= grace
	// Tokens without a certificate chain need only the key, so the expiry alone is not a problem.
	if areLoginsFailing && t.isUsed.Load() && t.JWKS == "" {
		list = certs.ExpiredAuthorities("auth.token.rootcertbundle", t.roots, accepted)
	}
	wasReachable := t.wasReachable.Load()
	if t.AutoRedirect || !t.isUsed.Load() || wasReachable && !areLoginsFailing {
		return list
	}
	token, err := t.requestToken(ctx)
	if err != nil {
		if wasReachable {
			list = append(list, tokenServerFailing.New("The token server no longer answers, so clients cannot log in: "+err.Error(),
				"Start the server of auth.token.realm, or repair the network to it."))
		}
		return list
	}
	t.wasReachable.Store(true)
	if !areLoginsFailing {
		return list
	}
	if isJWT := strings.Count(token, ".") == 2; !isJWT {
		return append(list, tokenServerFailing.New("No client has logged in lately, and the token server cannot be tested, because it issues no anonymous token.",
			`Test a login with "docker login". If it fails, the access log or the token server's log has the reason.`).AsNotice())
	}
	login := &http.Request{URL: new(url.URL), Header: http.Header{"Authorization": {"Bearer " + token}}}
	if _, err := t.verify(login.WithContext(ctx), nil); err != nil {
		list = append(list, tokenServerFailing.New("The registry refuses the tokens of its token server, so clients cannot log in.",
			"Compare the clocks of both. If the server has a new key or name, update auth.token, and restart the registry."))
	}
	return list
}

// requestToken returns an anonymous token, or "" if the server needs a login. It fails unless a
// token server answers.
func (t *TokenServer) requestToken(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, TokenServerTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, t.Realm, nil)
	if err != nil {
		return "", httperr.WithoutURL(err)
	}
	query := request.URL.Query()
	query.Set("service", t.Service)
	request.URL.RawQuery = query.Encode()
	request.Close = true
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusInternalServerError || response.StatusCode == http.StatusNotFound {
		return "", fmt.Errorf("it responds with status %d", response.StatusCode)
	}
	var body struct {
		Token       string `json:"token"`
		AccessToken string `json:"access_token"`
	}
	_ = json.NewDecoder(io.LimitReader(response.Body, maxTokenResponse)).Decode(&body) // A refusal has no token.
	return cmp.Or(body.Token, body.AccessToken), nil
}
