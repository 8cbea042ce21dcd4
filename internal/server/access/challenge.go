package access

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// Challenge returns the header that asks a client to log in for a pull. It returns nil if the
// request already has credentials or a token.
func (a *Authorizer) Challenge(r *http.Request, repository string) http.Header {
	if _, inProcess := identityIn(r.Context()); inProcess || r.Header.Get("Authorization") != "" {
		return nil
	}
	access := []api.Access{{Type: "repository", Name: repository, Action: string(policy.Pull)}}
	if a.opt.External == nil {
		return http.Header{"Www-Authenticate": {a.challenge(r, access, "")}}
	}
	_, err := a.opt.External(r, access)
	if refusal, ok := errors.AsType[*api.Refusal](err); ok {
		return refusal.Header
	}
	return nil
}

// The reason that Options.Refused gets contains one of these texts in the corresponding case.
const (
	// ReasonNoRule means that the rules deny access to a client with a valid login.
	ReasonNoRule = "no rule permits it"
	// ReasonTokenLimits means that the token was created for other actions or repositories.
	ReasonTokenLimits = "the token does not allow it"
	// ReasonAnonymous means that the rules deny access to a client with an anonymous token.
	ReasonAnonymous = "authentication is required: log in with an account that has the required permission"
)

var (
	// errScheme refuses a request that has no credentials, or whose Authorization header uses an
	// unsupported authentication scheme.
	errScheme = errors.New(ReasonAnonymous)
	errScope  = errors.New("the token was requested for a different scope")
	// errAnonymous denies access to a client whose bearer token was issued without a login. It has
	// the same message as errScheme, but adds error="insufficient_scope" to the WWW-Authenticate
	// challenge. Without that parameter, containerd would repeat the request.
	errAnonymous = errors.New(ReasonAnonymous)
)

// refusal converts an error that the client has caused into a response that tells the client how to
// log in.
func (a *Authorizer) refusal(r *http.Request, access []api.Access, err error) error {
	// Do not report missing credentials to Options.Refused, because every client sends its first
	// request without credentials.
	if !errors.Is(err, errScheme) {
		a.opt.Refused(r, err.Error())
	}
	var wait throttledError
	var explained *ExplainedRefusal
	reason := ""
	switch {
	case errors.As(err, &wait):
		seconds := strconv.Itoa(int(wait.wait/time.Second) + 1)
		return &api.Refusal{Status: http.StatusTooManyRequests, Message: wait.Error(), Header: http.Header{"Retry-After": {seconds}}}
	case errors.Is(err, errScope), errors.Is(err, errAnonymous):
		reason = "insufficient_scope"
	case errors.Is(err, errToken):
		reason = "invalid_token"
	case errors.As(err, &explained):
		err = errors.New(explained.Message)
	case errors.Is(err, ErrRefused):
		err = ErrRefused // the details are only for the log
	case !errors.Is(err, errScheme):
		return err
	}
	header := http.Header{"Www-Authenticate": {a.challenge(r, access, reason)}}
	DescribeLackOfScope(header, err.Error())
	return &api.Refusal{Status: http.StatusUnauthorized, Message: err.Error(), Header: header}
}

// DescribeLackOfScope adds a message to a challenge with the error insufficient_scope, because
// Podman then ignores the response's body. It leaves other challenges unchanged.
func DescribeLackOfScope(header http.Header, message string) {
	challenge := header.Get("Www-Authenticate")
	if strings.HasSuffix(challenge, `,error="insufficient_scope"`) {
		header.Set("Www-Authenticate", fmt.Sprintf("%s,error_description=%+q", challenge, message))
	}
}

// challenge returns the WWW-Authenticate header.
func (a *Authorizer) challenge(r *http.Request, access []api.Access, reason string) string {
	if a.opt.Rules == nil {
		return fmt.Sprintf("Basic realm=%q", a.opt.Realm)
	}
	host := a.PublicURL(r)
	realm := host.JoinPath(TokenPath)
	c := fmt.Sprintf(`Bearer realm=%q,service=%q`, realm.String(), host.Host)
	if len(access) > 0 {
		c += fmt.Sprintf(`,scope=%q`, scopeOf(access))
	}
	if reason != "" {
		c += fmt.Sprintf(`,error=%q`, reason)
	}
	return c
}

// PublicURL returns the address at which the client of a request reaches the registry. Challenges
// name it, so clients send their passwords there. If no public address is configured, the URL is
// derived from the request. Its scheme is then https, unless the client has connected over plain
// HTTP without a proxy.
func (a *Authorizer) PublicURL(r *http.Request) *url.URL {
	if h := a.opt.Host; h != nil {
		if strings.Trim(h.Path, "/") != "" {
			return h
		}
		return h.JoinPath(a.opt.Prefix)
	}
	u := &url.URL{Scheme: "https", Host: r.Host}
	// api.Direct, which detects proxies, takes the header "Connection: close" as a sign of a proxy.
	// podman and skopeo send this header even on a direct connection, so hide it from api.Direct.
	kept := r.Clone(r.Context())
	kept.Close = false
	// If the client connects through a tunnel, such as ssh -L, the Host header and the connection's
	// local address are both on loopback, but have different ports. api.Direct would take that
	// difference as a sign of a proxy, so pass it the local address as the host.
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); ok && local.IP.IsLoopback() && isLoopback(r.Host) {
		kept.Host = local.String()
	}
	if api.Direct(kept) == "http" {
		u.Scheme = "http"
	}
	return u.JoinPath(a.opt.Prefix)
}

// isLoopback reports whether host:port names a loopback address.
func isLoopback(host string) bool {
	name, _, err := net.SplitHostPort(host)
	return err == nil && (name == "localhost" || net.ParseIP(name).IsLoopback())
}

// scopeOf returns the scopes that a request needs, in the syntax of Docker's token authentication.
func scopeOf(access []api.Access) string {
	var scopes []string
	for i, a := range access {
		if i > 0 && a.Type == access[i-1].Type && a.Name == access[i-1].Name {
			scopes[len(scopes)-1] += "," + a.Action
			continue
		}
		scopes = append(scopes, a.Type+":"+a.Name+":"+a.Action)
	}
	return strings.Join(scopes, " ")
}
