package traffic

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
)

var (
	hostUnreachable    = problem.Define("config-host-unreachable", problem.Warning)
	headerDropped      = problem.Define("auth-header-dropped", problem.Warning)
	tokenServerFailing = problem.Define("auth-token-server-failing", problem.Critical)
)

const (
	// testLogin is an Authorization header without a user. Its refusal is neither audited nor
	// throttled.
	testLogin = "Basic dGVzdA=="
	// stepTimeout limits each request of addressProblems.
	stepTimeout = 4 * time.Second
)

// publicTransport verifies no certificate, because its requests have no secret, and the registry
// does not know which roots its clients trust.
var publicTransport = &http.Transport{
	DialContext:       (&net.Dialer{Timeout: stepTimeout - time.Second}).DialContext,
	TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
	DisableKeepAlives: true,
}

// addressProblems takes the first steps of a probe if clients keep failing to return: it connects
// to http.host, and gets a token from the token server.
func (w *Watcher) addressProblems(ctx context.Context) (list []problem.Problem, _ error) {
	a := w.addresses
	unanswered := make(map[string]bool)
	for _, e := range a.unanswered.Entries() {
		unanswered[e.Cause] = unanswered[e.Cause] || e.IsPersistent
	}
	if unanswered[askedToLogIn] || unanswered[askedToUpload] || unanswered[askedForHeader] {
		list = a.testPublicHost(ctx, unanswered)
	}
	areLoginsFailing := unanswered[askedForToken]
	if a.isTokenUsed.Load() && (areLoginsFailing || !a.hasRealmAnswered) {
		if found := w.testTokenServer(ctx); areLoginsFailing {
			list = append(list, found...)
		}
	}
	return list, nil
}

func (a *addresses) testPublicHost(ctx context.Context, unanswered map[string]bool) []problem.Problem {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	client := probe.NewClient(a.public, publicTransport)
	client.Authorization = testLogin
	err := client.Ping(ctx)

	host := a.public.Host
	missing := func(what, details string) problem.Problem {
		if a.former != "" && !a.isReached.Load() {
			details += ". Logins last worked at " + a.former
		}
		return hostUnreachable.New("Clients are sent to "+host+" to "+what+", but none arrives there"+details,
			"Make that address lead to this registry, or correct http.host and restart the registry.")
	}
	switch {
	case isTakenForNoLogin(err):
		p := headerDropped.New("Clients cannot log in, because requests to "+host+" arrive without their Authorization header.",
			"Make the proxy at that address forward the header.")
		return []problem.Problem{p.Dismissible(host)}
	case unanswered[askedToUpload]:
		return []problem.Problem{missing(askedToUpload, "")}
	case unanswered[askedToLogIn] && probe.IsUnreachable(err):
		return []problem.Problem{missing(askedToLogIn, ". The registry cannot connect to it either").Dismissible(host)}
	case unanswered[askedToLogIn] && !a.isReached.Load():
		return []problem.Problem{missing(askedToLogIn, "").AsNotice()} // Anybody can cause challenges.
	}
	return nil
}

// isTakenForNoLogin inspects the response, because another machine may have received the request.
func isTakenForNoLogin(err error) bool {
	refusal, ok := errors.AsType[*probe.ResponseError](err)
	return ok && (strings.Contains(refusal.Message, access.ReasonAnonymous) || strings.Contains(refusal.Message, login.ReasonNoExternalToken))
}

// testTokenServer returns the problems that would explain failing logins. It verifies an anonymous
// token, which no client can have tampered with.
func (w *Watcher) testTokenServer(ctx context.Context) (list []problem.Problem) {
	a := w.addresses
	section := w.registry.Settings.Config.Auth.Token
	if section.JWKS == "" {
		list = certs.ExpiredAuthorities("auth.token.rootcertbundle", w.registry.Logins.TokenRoots, time.Unix(a.tokenAccepted.Load(), 0))
	}
	if section.AutoRedirect {
		return list
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	client := probe.NewClient(new(url.URL), &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true})
	token, err := client.Token(ctx, probe.TokenServer{Realm: section.Realm, Service: section.Service})
	status := probe.StatusOf(err)
	isDown := err != nil && (status == 0 || status == http.StatusNotFound || status >= http.StatusInternalServerError)
	a.hasRealmAnswered = a.hasRealmAnswered || !isDown
	switch {
	case !a.hasRealmAnswered:
	case isDown:
		return append(list, tokenServerFailing.New("The token server no longer answers, so clients cannot log in: "+err.Error(),
			"Start the server of auth.token.realm, or repair the network to it."))
	case !isJWT(token):
		return append(list, tokenServerFailing.New("No client has logged in lately, and the token server cannot be tested, because it issues no anonymous token.",
			`Test a login with "probe". If it fails, the access log or the token server's log has the reason.`).AsNotice())
	case !w.registry.Logins.AcceptsExternal(ctx, token):
		return append(list, tokenServerFailing.New("The registry refuses the tokens of its token server, so clients cannot log in.",
			"Compare the clocks of both. If the server has a new key or name, update auth.token, and restart the registry."))
	}
	return list
}
