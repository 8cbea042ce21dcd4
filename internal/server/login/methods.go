package login

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Methods holds the authentication methods that the configuration's auth section sets up, such as
// an htpasswd file and OIDC issuers. These methods can be set up before the storage is opened.
type Methods struct {
	sources []access.Source
	// Users checks passwords, and is also listed in sources. It is nil unless auth.htpasswd is
	// configured. NewService connects it to the accounts.
	Users *access.Users
	// Issuers checks the tokens of OIDC issuers, and is also listed in sources. It is nil unless
	// auth.oidc is configured.
	Issuers *oidc.Source
	// external verifies a token that an external token server has issued, and returns the user. It
	// is nil unless auth.token is configured.
	external     func(*http.Request, []api.Access) (string, error)
	stopExternal func()
	// UnknownKeys counts the tokens that issuers and external have refused for their signatures.
	UnknownKeys access.UnknownKeys
	// IssuerRefusals counts the tokens that each issuer has refused since it last accepted one.
	IssuerRefusals *failure.Table
	// TokenRoots holds the certificates in auth.token.rootcertbundle.
	TokenRoots []*x509.Certificate
}

// NewMethods sets up the configured authentication methods, and fails if one of their files is
// unusable.
//
// The OIDC issuers come before the htpasswd file in l.sources. Clients send OIDC tokens as
// passwords, and the htpasswd check would otherwise count a valid token as a wrong password.
func NewMethods(c *config.Config, log *slog.Logger) (l Methods, err error) {
	l.UnknownKeys = access.NewUnknownKeys(failure.QuietPeriod)
	l.IssuerRefusals = failure.NewTable(failure.DefaultLimits)
	if len(c.Auth.OIDC) > 0 {
		if l.Issuers, err = newIssuers(c.Auth.OIDC, oidc.Options{Logger: log, UnknownKey: l.UnknownKeys.OfIssuer, Refusals: l.IssuerRefusals}); err != nil {
			return l, err
		}
		l.sources = append(l.sources, l.Issuers)
	}
	if c.Auth.HTPasswd != nil {
		l.Users = new(access.Users)
		if l.Users.File, err = access.NewPasswords(c.Auth.HTPasswd.Path, log); err != nil {
			return l, fmt.Errorf("auth.htpasswd.path: %w", err)
		}
		l.sources = append(l.sources, l.Users)
	}
	if c.Auth.Token == nil {
		return l, nil
	}
	l.TokenRoots, _ = credentials.ReadCertificates(c.Auth.Token.RootCertBundle) // The key is optional.
	l.external, l.stopExternal, err = newExternalTokens(c, l.UnknownKeys, log)
	return l, err
}

// AcceptsExternal reports whether a token is valid under auth.token, which must be configured.
func (l *Methods) AcceptsExternal(ctx context.Context, token string) bool {
	r := &http.Request{URL: new(url.URL), Header: http.Header{"Authorization": {"Bearer " + token}}}
	_, err := l.external(r.WithContext(ctx), nil)
	return err == nil
}

// tokens returns the store for robot tokens and personal tokens. The store accepts a personal token
// only while its user still exists.
func (l *Methods) tokens(s *config.Settings, records *store.Records, rules func() *policy.Access, log *slog.Logger) *tokens.Store {
	exists := func(ctx context.Context, id access.Identity) error {
		for _, source := range l.sources {
			if err := source.Check(ctx, id); !errors.Is(err, access.ErrUnknown) {
				return err
			}
		}
		if l.external != nil && !strings.Contains(id.Name, ":") && !accounts.IsCredential(id.Credential) {
			// Assume that the user exists, because only the external token server knows its users.
			return nil
		}
		return access.ErrUnknown
	}
	removed := func(user string, since time.Time) bool {
		return l.isLocal(user) && l.Users.File.Removed(user, since)
	}
	return tokens.New(records, tokens.Options{Check: exists, Removed: removed, Users: l.Users, Rules: rules, ReadOnly: options.ReadOnly(s.Config), Logger: log})
}

// isLocal reports whether only the password file or an account can have this name.
func (l *Methods) isLocal(user string) bool {
	return l.Users != nil && l.external == nil && !strings.Contains(user, ":")
}

// LacksPassword reports whether a user should be in the password file or an account, but is not.
func (l *Methods) LacksPassword(user string) bool {
	return l.isLocal(user) && l.Users.File.Removed(user, time.Time{}) && l.Users.Accounts.Last().Find(user) == nil
}

// AreNeeded reports whether a client without a login lacks full access.
func (l *Methods) AreNeeded(s *config.Settings) bool {
	return s.Policy.Access != nil || len(l.sources) > 0 || l.external != nil
}

// Close stops the background work of the issuers and of auth.token.
func (l *Methods) Close() {
	if l.stopExternal != nil {
		l.stopExternal()
	}
	if l.Issuers != nil {
		l.Issuers.Close()
	}
}

// newAuthorizer returns the authorizer, or nil if every client has full access. The authorizer
// tries robot tokens and personal tokens before the other login methods, because their format makes
// them cheap to recognize.
func newAuthorizer(methods *Methods, stored *tokens.Store, parts Options) *access.Authorizer {
	s := parts.Settings
	if !methods.AreNeeded(s) {
		return nil
	}
	opt := access.Options{
		Rules: s.Policy.Access, Sources: append([]access.Source{stored}, methods.sources...), Users: methods.Users, External: methods.external,
		Secret: parts.Secret, SignIns: stored, SignOuts: stored, Teams: stored.Teams(), Host: parts.PublicURL, Prefix: s.Config.HTTP.Prefix, Audit: parts.Audit, Logger: parts.Log,
		ReadOnly:      options.ReadOnly(s.Config),
		Client:        func(r *http.Request) string { return observe.ExchangeOf(r).Client },
		ID:            func(r *http.Request) string { return observe.ExchangeOf(r).ID },
		Forwarded:     parts.Proxies.Unconfirmed,
		Refused:       func(r *http.Request, reason string) { observe.ExchangeOf(r).SetRefused(reason) },
		Authenticated: func(r *http.Request, id access.Identity) { observe.ExchangeOf(r).SetIdentity(id) },
		Lapsed:        func(r *http.Request, user string) { observe.ExchangeOf(r).FormerUser = user },
	}
	opt.Realm = "elliptics-registry"
	if h := s.Config.Auth.HTPasswd; h != nil {
		opt.Realm = h.Realm
	}
	return access.New(opt)
}

// Authorize returns the function for api.Options.Authorize. The result is nil if every client has
// full access.
func Authorize(a *access.Authorizer) func(*http.Request, []api.Access) (api.Grant, error) {
	if a == nil {
		return nil
	}
	return a.Authorize
}

// IsPublic returns the callback api.Options.Public, which reports whether anonymous clients may
// pull a repository. The result is nil if every client has full access.
func IsPublic(a *access.Authorizer) func(repository string) bool {
	if a == nil {
		return nil
	}
	return func(repository string) bool {
		_, public := a.May(access.Identity{}, repository, policy.Pull)
		return public
	}
}
