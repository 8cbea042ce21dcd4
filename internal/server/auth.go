package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// logins holds the authentication methods that the configuration's auth section sets up, such as an
// htpasswd file and OIDC issuers. These methods can be set up before the storage is opened.
type logins struct {
	sources []access.Source
	// passwords checks logins against the htpasswd file, and is also listed in sources. It is nil
	// unless auth.htpasswd is configured.
	passwords *access.Passwords
	// issuers checks the tokens of OIDC issuers, and is also listed in sources. It is nil unless
	// auth.oidc is configured.
	issuers *oidc.Source
	// external verifies a token that an external token server has issued, and returns the user. It
	// is nil unless auth.token is configured.
	external func(*http.Request, []api.Access) (string, error)
	// unknownKeys counts the tokens that issuers and external have refused for their signatures.
	unknownKeys access.UnknownKeys
	// issuerRefusals counts the tokens that each issuer has refused since it last accepted one.
	issuerRefusals *failure.Table
	// tokenServer implements external, and is nil if that is nil.
	tokenServer *tokenServer
}

// newLogins sets up the configured authentication methods, and fails if one of their files is
// unusable.
//
// The OIDC issuers come before the htpasswd file in l.sources. Clients send OIDC tokens as
// passwords, and the htpasswd check would otherwise count a valid token as a wrong password.
func newLogins(c *config.Config, log *slog.Logger) (l logins, err error) {
	l.unknownKeys = access.NewUnknownKeys(quietPeriod)
	l.issuerRefusals = failure.NewTable(persistence)
	if len(c.Auth.OIDC) > 0 {
		unknownKey := func(ctx context.Context, issuer, user string) {
			l.unknownKeys.OfIssuer(issuer)
			recordClaimedUser(ctx, user)
		}
		if l.issuers, err = newIssuers(c.Auth.OIDC, oidc.Options{Logger: log, UnknownKey: unknownKey, Refusals: l.issuerRefusals}); err != nil {
			return l, err
		}
		l.sources = append(l.sources, l.issuers)
	}
	if c.Auth.HTPasswd != nil {
		if l.passwords, err = access.NewPasswords(c.Auth.HTPasswd.Path, log); err != nil {
			return l, fmt.Errorf("auth.htpasswd.path: %w", err)
		}
		l.sources = append(l.sources, l.passwords)
	}
	if c.Auth.Token == nil {
		return l, nil
	}
	verify, err := newExternalTokens(c, l.unknownKeys, log)
	if err != nil {
		return l, err
	}
	l.tokenServer = newTokenServer(c.Auth.Token, verify)
	l.external = l.tokenServer.authorize
	return l, nil
}

// tokens returns the store for robot tokens and personal tokens. The store accepts a personal token
// only while its user still exists.
func (l *logins) tokens(s *config.Settings, records *store.Records, log *slog.Logger) *tokens.Store {
	exists := func(ctx context.Context, id access.Identity) error {
		for _, source := range l.sources {
			if err := source.Check(ctx, id); !errors.Is(err, access.ErrUnknown) {
				return err
			}
		}
		if l.external != nil && !strings.Contains(id.Name, ":") {
			// Assume that the user exists, because only the external token server knows its users.
			return nil
		}
		return access.ErrUnknown
	}
	removed := func(user string, since time.Time) bool {
		return l.isLocal(user) && l.passwords.Removed(user, since)
	}
	return tokens.New(records, tokens.Options{Check: exists, Removed: removed, ReadOnly: options.ReadOnly(s.Config), Logger: log})
}

// isLocal reports whether only the password file can define a user with this name.
func (l *logins) isLocal(user string) bool {
	return l.passwords != nil && l.external == nil && !strings.Contains(user, ":")
}

// lacksPassword reports whether a user should be in the password file, but is not.
func (l *logins) lacksPassword(user string) bool {
	return l.isLocal(user) && l.passwords.Removed(user, time.Time{})
}

// areNeeded reports whether a client without a login lacks full access.
func (l *logins) areNeeded(s *config.Settings) bool {
	return s.Policy.Access != nil || len(l.sources) > 0 || l.external != nil
}

// close stops the background work of the issuers.
func (l *logins) close() {
	if l.issuers != nil {
		l.issuers.Close()
	}
}

// newAuthorizer returns the authorizer, or nil if every client has full access. The authorizer
// tries robot tokens and personal tokens before the other login methods, because their format makes
// them cheap to recognize.
func newAuthorizer(methods *logins, stored *tokens.Store, parts loginOptions) *access.Authorizer {
	s := parts.settings
	if !methods.areNeeded(s) {
		return nil
	}
	opt := access.Options{
		Rules: s.Policy.Access, Sources: append([]access.Source{stored}, methods.sources...), External: methods.external,
		Secret: parts.secret, SignOuts: stored, Host: parts.url, Prefix: s.Config.HTTP.Prefix, Audit: parts.audit, Logger: parts.log,
		Client:        func(r *http.Request) string { return exchangeOf(r).client },
		ID:            func(r *http.Request) string { return exchangeOf(r).id },
		Forwarded:     parts.proxies.unconfirmed,
		Refused:       func(r *http.Request, reason string) { exchangeOf(r).refused = reason },
		Authenticated: func(r *http.Request, user string) { exchangeOf(r).user = user },
		Lapsed:        func(r *http.Request, user string) { exchangeOf(r).formerUser = user },
	}
	opt.Realm = "elliptics-registry"
	if h := s.Config.Auth.HTPasswd; h != nil {
		opt.Realm = h.Realm
	}
	return access.New(opt)
}

// authorize returns the function for api.Options.Authorize. The result is nil if every client has
// full access.
func authorize(a *access.Authorizer) func(*http.Request, []api.Access) (api.Grant, error) {
	if a == nil {
		return nil
	}
	return a.Authorize
}

// isPublic returns the callback api.Options.Public, which reports whether anonymous clients may
// pull a repository. The result is nil if every client has full access.
func isPublic(a *access.Authorizer) func(repository string) bool {
	if a == nil {
		return nil
	}
	return func(repository string) bool {
		_, public := a.May(access.Identity{}, repository, policy.Pull)
		return public
	}
}

// recordClaimedUser sets exchange.claimedUser, if the context belongs to a client's request.
func recordClaimedUser(ctx context.Context, user string) {
	if x := exchangeIn(ctx); x != nil {
		x.claimedUser = user
	}
}
