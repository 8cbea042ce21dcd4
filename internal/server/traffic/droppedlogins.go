package traffic

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

var headerDropped = problem.Define("auth-header-dropped", problem.Warning)

const (
	// testLogin is an Authorization header without a user. Its refusal is neither audited nor
	// throttled.
	testLogin = "Basic dGVzdA=="
	// maxRefusal limits how much of the response to testLogin is read, in bytes.
	maxRefusal = 4 << 10
)

// droppedLogins is an observer that notices a proxy that drops the Authorization header. Its
// clients look like strangers, so the registry sends a login through the proxy itself.
type droppedLogins struct {
	base       *url.URL       // the public URL of /v2/; nil without http.host
	challenges *failure.Table // the challenges for repositories since the last login, by wayOf
}

func newDroppedLogins(public *url.URL, prefix string) *droppedLogins {
	d := &droppedLogins{challenges: failure.NewTable(failure.DefaultLimits)}
	if public == nil {
		return d
	}
	if strings.Trim(public.Path, "/") == "" {
		public = public.JoinPath(prefix)
	}
	d.base = public.JoinPath("v2/")
	return d
}

func (*droppedLogins) Begun(*observe.Exchange) {}

func (d *droppedLogins) Ended(x *observe.Exchange) {
	switch {
	case d.base == nil || x.Repository == "":
	case x.User != "" && !d.challenges.IsEmpty():
		d.challenges.Succeed(wayOf(x), 0)
	case x.Status == http.StatusUnauthorized && x.Request.Header.Get("Authorization") == "":
		d.challenges.Fail(failure.Failure{Key: failure.Key{Class: wayOf(x)}})
	}
}

// wayOf tells the requests that a proxy forwards from those of clients that bypass it. The result
// is never shown.
func wayOf(x *observe.Exchange) string {
	peer, _, _ := net.SplitHostPort(x.Request.RemoteAddr)
	return fmt.Sprint(failure.HabitOf(peer, x.Request.Host))
}

func (d *droppedLogins) problems(ctx context.Context) ([]problem.Problem, error) {
	isSuspect := slices.ContainsFunc(d.challenges.Entries(), func(e failure.Entry) bool { return e.IsPersistent })
	if !isSuspect || !d.isDropped(ctx) {
		return nil, nil
	}
	p := headerDropped.New("Clients cannot log in, because requests to "+d.base.Host+" arrive without their Authorization header.",
		"Make the proxy at that address forward the header.")
	return []problem.Problem{p.Dismissible(d.base.Host)}, nil
}

// isDropped reports whether the registry at the public URL takes testLogin for no login. The result
// is false if that URL is unreachable, because only clients need to reach it.
func (d *droppedLogins) isDropped(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, login.TokenServerTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, d.base.String(), nil)
	if err != nil {
		return false
	}
	request.Header.Set("Authorization", testLogin)
	// The request has no secret, and the registry does not know which roots its clients trust.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxRefusal)) // An incomplete body proves nothing.
	return bytes.Contains(body, []byte(access.ReasonAnonymous)) || bytes.Contains(body, []byte(login.ReasonNoExternalToken))
}
