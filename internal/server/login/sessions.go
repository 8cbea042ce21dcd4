package login

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/base/container"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/signin"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// Sessions authenticates users of the web pages. Users have the same permissions on the web pages
// as in the API.
type Sessions struct {
	config     *config.Config
	writes     options.Writes
	authorizer *access.Authorizer // checks logins and permissions; nil if there are no users
	issuers    *oidc.Source       // the OIDC issuers to sign in with; nil if none is configured
	host       *url.URL
	log        *slog.Logger
	// isOpenOnPurpose lets every client undelete, because every client can delete. In place of
	// Distribution, a proxy may ask for a password only below /v2/.
	isOpenOnPurpose bool
}

// NewSessions returns the sessions of a registry. authorizer is nil if there are no users, issuers
// is nil without auth.oidc, and public is nil without http.host.
func NewSessions(s *config.Settings, writes options.Writes, authorizer *access.Authorizer, issuers *oidc.Source, public *url.URL, log *slog.Logger) *Sessions {
	return &Sessions{
		config: s.Config, writes: writes, authorizer: authorizer, issuers: issuers, host: public, log: log,
		isOpenOnPurpose: s.AuthNone.IsSet() && !s.HasLogins() && s.DistributionRoot == "",
	}
}

const sessionCookie = "elliptics-registry"

// PublicPath returns the part of the URL path that precedes /ui/, as the browser sees it.
func (s *Sessions) PublicPath(r *http.Request) string {
	return api.PublicPath(r, s.host, s.config.HTTP.Prefix)
}

// Viewer returns the user who is requesting a page.
func (s *Sessions) Viewer(r *http.Request) *access.Viewer {
	v := &access.Viewer{
		Why:              capitalized(s.writes.WhyRefused(policy.Push)),
		WhyNoRelease:     capitalized(s.writes.WhyRefused(policy.Report)),
		ReadOnly:         options.ReadOnly(s.config),
		DeletionDisabled: !s.config.Storage.Delete.Enabled,
		Users:            s.authorizer != nil,
	}
	var id access.Identity
	isStranger := !v.Users && !IsLocal(r)
	switch {
	case v.Users:
		var err error
		id, err = s.sessionOf(r)
		if id.Name == "" && r.Header.Get("Authorization") != "" {
			id, v.Refused = s.identify(r)
		}
		v.IsUnchecked = id.Name == "" && errors.Is(err, access.ErrSessionUnchecked)
		if v.Refused == loginUnchecked {
			v.RefusedCode = apicode.LoginUnchecked
		}
		v.Identity = id
		v.Name = id.Name
		v.User = id.User
		v.Credential = id.Credential
		v.Groups = id.Groups
		v.GroupsProblem = id.GroupsProblem
		v.BySignIn = strings.HasPrefix(id.Credential, access.PersonPrefix)
		v.ByPassword = id.ByPassword()
		v.HasAccount = accounts.IsCredential(id.Credential)
		v.ByToken = id.Limits != nil || access.TokenID(id.Credential) != ""
		v.Manages = s.authorizer.Manages(id)
	case isStranger:
		v.MayUndeleteFromAfar = s.isOpenOnPurpose && v.Why == ""
		v.Why = cmp.Or(v.Why, whyOnlyLocal(r))
		v.WhyNoRelease = cmp.Or(v.WhyNoRelease, whyOnlyLocal(r))
	}
	if v.Name != "" {
		observe.ExchangeOf(r).SetIdentity(id)
	}
	isRefused := func(action string) bool {
		if action == access.Push { // The pages show quotas to those who normally may push.
			return false
		}
		// Except in a cache, any machine may report running images to a registry without logins.
		isOnlyLocal := action == access.Scan || (action == access.Report && s.config.Mirror.Only)
		return (isStranger && isOnlyLocal) || s.writes.WhyRefused(policy.Action(action)) != ""
	}
	v.May = func(action, repository string) bool {
		_, ok := s.authorizer.May(id, repository, policy.Action(action))
		return ok && !isRefused(action)
	}
	v.MaySomewhere = func(action string) bool {
		return s.authorizer.MaySomewhere(id, policy.Action(action)) && !isRefused(action)
	}
	v.Approves = func(rule *policy.PullRule, repository string) bool {
		return s.authorizer.Approves(id, rule, repository)
	}
	_, v.Admin = s.authorizer.May(id, "", policy.Admin)
	_, v.Auditor = s.authorizer.May(id, "", policy.Audit)
	v.Maintains = func(repository string) bool {
		_, mayDelete := s.authorizer.May(id, repository, policy.Delete)
		return mayDelete && v.MayPull(repository)
	}
	v.NoRules = v.Users && !s.authorizer.HasRules()
	v.MayRevoke = v.Users && v.Admin && (s.authorizer.HasRules() || !tokens.IsRobot(id.Name))
	return v
}

const loginUnchecked = "the login cannot be checked now: try again later"

// sessionOf returns the identity of a request's session, which is anonymous without a valid cookie.
func (s *Sessions) sessionOf(r *http.Request) (access.Identity, error) {
	cookies := r.CookiesNamed(sessionCookie)
	if len(cookies) == 0 {
		return access.Identity{}, nil
	}
	id, err := s.authorizer.SignedIn(r.Context(), cookies[0].Value)
	if errors.Is(err, access.ErrSessionUnchecked) {
		s.log.Error("cannot check a login", "error", err)
	} else if err != nil {
		s.log.Debug("invalid session", "remote", r.RemoteAddr, "error", err)
	}
	return id, err
}

// identify authenticates a request by its Authorization header. If the header is rejected, identify
// returns the reason.
func (s *Sessions) identify(r *http.Request) (id access.Identity, refused string) {
	id, err := s.authorizer.Identify(r)
	var refusal *api.Refusal
	switch {
	case errors.As(err, &refusal):
		return id, refusal.Message
	case err != nil:
		s.log.Error("cannot check a login", "error", err)
		return id, loginUnchecked
	}
	return id, ""
}

// whyOnlyLocal explains the refusal of a remote change in a registry without authentication.
func whyOnlyLocal(r *http.Request) string {
	why := "Without authentication, changes can be made only on the registry's own machine"
	if r.Close {
		why += `, and not with "Connection: close", which a proxy or Python's urllib sends; use a client that keeps its connection, such as curl`
	}
	if container.Inside() {
		why += `. This registry runs in a container, so run the command there, as in "` + container.ComposeExec + ` COMMAND"`
	}
	return why
}

// capitalized returns a message with its first letter in upper case.
func capitalized(message string) string {
	first := min(len(message), 1)
	return strings.ToUpper(message[:first]) + message[first:]
}

// IsLocal reports whether a request comes from a loopback address, and is known not to have passed
// through a proxy.
func IsLocal(r *http.Request) bool {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	address, aerr := netip.ParseAddr(host)
	return err == nil && aerr == nil && address.Unmap().IsLoopback() && api.Direct(r) != ""
}

// Providers returns the OIDC issuers that users can sign in with.
func (s *Sessions) Providers(r *http.Request) (list []access.Provider) {
	if s.issuers == nil {
		return nil
	}
	for _, name := range s.issuers.SignIns() {
		list = append(list, access.Provider{Name: name, URL: s.PublicPath(r) + signin.PagesLink(name)})
	}
	return list
}

// Login checks a password and sets the session cookie.
func (s *Sessions) Login(w http.ResponseWriter, r *http.Request, name, password string) error {
	if s.authorizer == nil {
		return errors.New("This registry has no users: nobody has to sign in.") //nolint:staticcheck // The message is shown on a page.
	}
	if !s.IsEncrypted(r) && !IsLocal(r) && s.host == nil {
		return errors.New("The password would be sent unencrypted. Use https. If a proxy terminates TLS, an administrator must set http.host.") //nolint:staticcheck // The message is shown on a page.
	}
	_, session, err := s.authorizer.SignIn(r, name, password)
	var refusal *api.Refusal
	switch {
	case errors.As(err, &refusal) && refusal.Status == http.StatusTooManyRequests:
		return errors.New("Too many wrong passwords. Try again in a moment.") //nolint:staticcheck // The message is shown on a page.
	case errors.As(err, &refusal) && refusal.Message != access.ErrRefused.Error():
		return errors.New(strings.ToUpper(refusal.Message[:1]) + refusal.Message[1:] + ".")
	case errors.As(err, &refusal):
		return errors.New("The name or the password is wrong.") //nolint:staticcheck // The message is shown on a page.
	case err != nil:
		s.log.Error("cannot check a login", "error", err)
		return errors.New("The password cannot be checked now. Try again in a moment.") //nolint:staticcheck // The message is shown on a page.
	}
	s.setCookie(w, r, session, int(access.SessionLifetime.Seconds()))
	return nil
}

// Logout ends the session and removes its cookie.
func (s *Sessions) Logout(w http.ResponseWriter, r *http.Request) error {
	s.setCookie(w, r, "", -1)
	cookie, err := r.Cookie(sessionCookie)
	if err != nil || s.authorizer == nil {
		return nil //nolint:nilerr // there is no session
	}
	return s.authorizer.SignOut(r.Context(), cookie.Value)
}

func (s *Sessions) setCookie(w http.ResponseWriter, r *http.Request, value string, age int) {
	http.SetCookie(w, &http.Cookie{
		Name: sessionCookie, Value: value, Path: s.PublicPath(r) + "/ui/", MaxAge: age,
		HttpOnly: true, Secure: s.IsEncrypted(r), SameSite: http.SameSiteLaxMode,
	})
}

// IsEncrypted reports whether the browser uses TLS, as far as the registry can tell.
func (s *Sessions) IsEncrypted(r *http.Request) bool {
	return r.TLS != nil || s.host != nil && s.host.Scheme == "https" || r.Header.Get("X-Forwarded-Proto") == "https"
}
