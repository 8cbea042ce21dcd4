package traffic

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// These are the things that the registry asks of clients, and the causes in addresses.unanswered.
const (
	askedToLogIn   = "log in"
	askedToUpload  = "continue an upload"
	askedForHeader = "send an Authorization header"
	askedForToken  = "bring a token of auth.token"
)

// addresses is an observer that notices when clients are sent to http.host or to the token server,
// and do not return. Health checks and crawlers do that too, so addressProblems tests the address.
type addresses struct {
	public                    *url.URL // the registry's URL at http.host, or nil
	takesLogins, takesUploads bool     // what clients are sent to public for
	hasTokenServer            bool
	unanswered                *failure.Table

	dir       datadir.Dir // where datadir.ReachedHost is kept; zero unless takesLogins
	former    string      // that file's content at the start
	isReached atomic.Bool // a client has ever arrived at public

	isTokenUsed   atomic.Bool  // a client has presented a bearer token
	tokenAccepted atomic.Int64 // when one was last accepted, in Unix seconds
	// hasRealmAnswered is true once the token server has answered this process. Only clients need
	// to reach it, so its silence proves nothing until then.
	hasRealmAnswered bool
}

func newAddresses(s *config.Settings, public *url.URL, ownsDirectory func() bool) *addresses {
	a := &addresses{public: public, hasTokenServer: s.Config.Auth.Token != nil, unanswered: failure.NewTable(failure.DefaultLimits)}
	if public == nil {
		return a
	}
	if strings.Trim(public.Path, "/") == "" {
		a.public = public.JoinPath(s.Config.HTTP.Prefix)
	}
	a.takesLogins = s.Policy.Access != nil && !a.hasTokenServer
	a.takesUploads = !s.Config.HTTP.RelativeURLs
	if a.takesLogins {
		a.dir = datadir.Dir{Path: s.Storage.Embedded, IsOwned: ownsDirectory}
		former, _ := datadir.ReachedHost.Read(a.dir.Path) // The file is missing until the first login.
		a.former = string(former)
	}
	a.isReached.Store(a.former == public.Host)
	return a
}

func (a *addresses) ask(class, what string) {
	a.unanswered.Fail(failure.Failure{Key: failure.Key{Class: class, Cause: what}})
}

func (a *addresses) answer(class string) {
	if !a.unanswered.IsEmpty() {
		a.unanswered.Succeed(class, 0)
	}
}

// hasArrived reports whether a request has come through the public address. A proxy may rewrite the
// host, so the requests that clients are sent there for count too.
func (a *addresses) hasArrived(x *observe.Exchange) bool {
	return x.Request.Host == a.public.Host || a.takesUploads && continuedUpload(x) != "" ||
		a.takesLogins && strings.HasSuffix(x.Request.URL.Path, access.TokenPath)
}

// Begun records arrivals, because a long upload would prove its arrival too late when it ends.
func (a *addresses) Begun(x *observe.Exchange) {
	if a.public == nil || !a.hasArrived(x) || x.Request.Header.Get("Authorization") == testLogin {
		return
	}
	a.answer(a.public.Host)
	if !a.isReached.Load() {
		a.isReached.Store(true)
		_ = a.dir.Write(datadir.ReachedHost, []byte(a.public.Host)) // Without it, the next start checks again.
	}
}

func (a *addresses) Ended(x *observe.Exchange) {
	login := x.Request.Header.Get("Authorization")
	if login == testLogin || x.Route != "base" && x.Repository == "" {
		return
	}
	if a.hasTokenServer {
		a.observeToken(x, login)
	}
	if a.public == nil {
		return
	}
	isChallenged := x.Status == http.StatusUnauthorized && login == ""
	switch {
	case a.hasArrived(x):
	case a.takesUploads && x.Upload != "" && x.Status == http.StatusAccepted && !a.isReached.Load():
		a.ask(a.public.Host, askedToUpload)
	case a.takesLogins && isChallenged && (x.Repository != "" || !a.isReached.Load()):
		a.ask(a.public.Host, askedToLogIn)
	}
	switch {
	case isChallenged && x.Repository != "":
		a.ask(wayOf(x), askedForHeader)
	case x.User != "" && !a.unanswered.IsEmpty():
		a.answer(wayOf(x))
	}
}

func (a *addresses) observeToken(x *observe.Exchange, login string) {
	hasToken := strings.HasPrefix(login, "Bearer ") && isJWT(login)
	if hasToken {
		a.isTokenUsed.Store(true)
	}
	if x.Status == http.StatusUnauthorized {
		a.ask(askedForToken, askedForToken)
	} else if hasToken && x.Status < http.StatusBadRequest {
		a.tokenAccepted.Store(time.Now().Unix())
		a.answer(askedForToken)
	}
}

func isJWT(token string) bool { return strings.Count(token, ".") == 2 }

// wayOf tells the requests that a proxy forwards from those of clients that bypass it. It has few
// results, so that strangers cannot fill the table.
func wayOf(x *observe.Exchange) string {
	const ways = 59
	peer, _, _ := net.SplitHostPort(x.Request.RemoteAddr)
	name, _, _ := strings.Cut(x.Request.Host, ":")
	return fmt.Sprint(failure.HabitOf(peer, name) % ways)
}
