package server

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
)

var tokenServerDown = problem.Define("auth-token-server-unreachable", problem.Critical)

// tokenServerTimeout limits how long the status waits for the token server.
const tokenServerTimeout = 4 * time.Second

// tokenServer holds what the registry knows about the server in auth.token. Its failure causes no
// error here: clients get a challenge as usual, and never return.
type tokenServer struct {
	accepted, refused atomic.Int64 // when a request was last accepted and refused, in Unix nanoseconds
	// wasReachable is true once the realm has answered this process. Only clients need to reach it,
	// so a realm that has never answered proves nothing.
	wasReachable atomic.Bool
}

func (t *tokenServer) record(err error) {
	if err == nil {
		t.accepted.Store(time.Now().UnixNano())
	} else {
		t.refused.Store(time.Now().UnixNano())
	}
}

// tokenServerProblems reports a token server that has stopped answering, or whose certificates have
// expired.
func (s *Server) tokenServerProblems(ctx context.Context) ([]problem.Problem, error) {
	section, t := s.config.Auth.Token, s.host.logins.tokenServer
	if section == nil {
		return nil, nil
	}
	accepted := time.Unix(0, t.accepted.Load())
	areLoginsFailing := t.refused.Load() > accepted.UnixNano() && time.Since(accepted) >= s.monitor.grace.issuer
	var list []problem.Problem
	// Tokens without a certificate chain need only the key, so the expiry alone is not a problem.
	if areLoginsFailing && section.JWKS == "" {
		list = certs.ExpiredAuthorities("auth.token.rootcertbundle", s.host.logins.tokenRoots, accepted)
	}
	wasReachable := t.wasReachable.Load()
	if section.AutoRedirect || t.accepted.Load() == 0 || wasReachable && !areLoginsFailing {
		return list, nil
	}
	err := pingRealm(ctx, section.Realm)
	if err == nil {
		t.wasReachable.Store(true)
	} else if wasReachable {
		list = append(list, tokenServerDown.New("The token server no longer answers, so clients cannot log in: "+err.Error(),
			"Start the server of auth.token.realm, or repair the network to it."))
	}
	return list, nil
}

// pingRealm returns an error unless a token server answers. A request without a login may well be
// refused.
func pingRealm(ctx context.Context, realm string) error {
	ctx, cancel := context.WithTimeout(ctx, tokenServerTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, realm, nil)
	if err != nil {
		return httperr.WithoutURL(err)
	}
	request.Close = true
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusInternalServerError || response.StatusCode == http.StatusNotFound {
		return fmt.Errorf("it responds with status %d", response.StatusCode)
	}
	return nil
}
