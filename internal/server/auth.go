package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distribution/distribution/v3/registry/auth"
	"github.com/distribution/distribution/v3/registry/auth/token" // also registers the verifier for auth.token
	"github.com/go-jose/go-jose/v4"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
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

func (l *logins) close() {
	if l.issuers != nil {
		l.issuers.Close()
	}
}

// newAuthorizer returns the authorizer, or nil if every client has full access. The authorizer
// tries robot tokens and personal tokens before the other login methods, because their format makes
// them cheap to recognize.
func newAuthorizer(s *config.Settings, parts hostParts, stored *tokens.Store, secret func(context.Context) ([]byte, error), log *slog.Logger) *access.Authorizer {
	if !parts.logins.areNeeded(s) {
		return nil
	}
	opt := access.Options{
		Rules: s.Policy.Access, Sources: append([]access.Source{stored}, parts.logins.sources...), External: parts.logins.external,
		Secret: secret, SignOuts: stored, Host: parts.url, Prefix: s.Config.HTTP.Prefix, Audit: parts.audit, Logger: log,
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

// reasonNoExternalToken is the message for a request without a sufficient token of auth.token.
const reasonNoExternalToken = "authentication required: log in with an account that has permission"

// newExternalTokens returns a function that verifies a request's token from the external token
// server configured in auth.token. The function returns the token's user if the token grants the
// requested access.
func newExternalTokens(c *config.Config, unknown access.UnknownKeys, log *slog.Logger) (func(*http.Request, []api.Access) (string, error), error) {
	controller, bundle, err := tokenChecks(c.Auth.Token, c.Auth.Parameters())
	if err != nil {
		return nil, err
	}
	trusted := readTokenKeys(c.Auth.Token)
	return func(r *http.Request, access []api.Access) (string, error) {
		user, allowed, known := bundle.authorize(r, access)
		if allowed {
			return user, nil
		}
		wanted := make([]auth.Access, 0, len(access))
		for _, a := range access {
			wanted = append(wanted, auth.Access{Resource: auth.Resource{Type: a.Type, Name: a.Name}, Action: a.Action})
		}
		grant, err := controller.Authorized(r, wanted...)
		var challenge auth.Challenge
		switch {
		case errors.As(err, &challenge):
			h := header{}
			challenge.SetHeaders(r, h)
			// If known is true, bundle.authorize has verified the token and found that it lacks a
			// permission. Distribution cannot verify this token, which has no certificate chain,
			// and wrongly answers invalid_token. Correct that error code.
			if known {
				h.Header().Set("WWW-Authenticate", strings.Replace(h.Header().Get("WWW-Authenticate"), "invalid_token", "insufficient_scope", 1))
			}
			refusal := &api.Refusal{Status: http.StatusUnauthorized, Header: http.Header(h), Message: reasonNoExternalToken}
			if known || challenge.Error() == token.ErrInsufficientScope.Error() {
				recordLackOfScope(r)
				return "", refusal
			}
			if claimedUser, isUnknown := trusted.lackSignerOf(r); isUnknown {
				unknown.OfTokenServer()
				recordClaimedUser(r.Context(), claimedUser)
				// The access log gets the whole error, and the client only the refusal.
				return "", fmt.Errorf("the token's signature matches no key in auth.token.rootcertbundle or auth.token.jwks: %w", refusal)
			}
			return "", refusal
		case err != nil || grant == nil:
			// Only log the reason, and do not send it to the client, because it could help an
			// attacker.
			log.Error("authentication failed", "path", r.URL.Path, "remote", r.RemoteAddr, "error", err)
			return "", &api.Refusal{Status: http.StatusForbidden, Message: "authentication failed: see the log of the registry"}
		}
		return grant.User.Name, nil
	}, nil
}

// tokenChecks returns two verifiers for the tokens of an external token server. The first is
// Distribution's verifier. The second handles tokens without a certificate chain, which
// Distribution cannot verify.
func tokenChecks(t *config.Token, parameters map[string]any) (_ auth.AccessController, _ *bundleTokens, err error) {
	var bundle *bundleTokens
	if t.RootCertBundle != "" {
		if bundle, err = newBundleTokens(t); err != nil && t.JWKS == "" {
			return nil, nil, err
		}
	}
	for _, key := range []string{"rootcertbundle", "jwks"} {
		file, _ := parameters[key].(string)
		if file == "" {
			continue
		}
		change := credentials.Plain
		if key == "jwks" {
			change = knownKeys
		}
		plain, remove, err := plainFile(file, change)
		if err != nil {
			return nil, nil, fmt.Errorf("auth.token.%s: %w", key, err)
		}
		defer remove()
		parameters[key] = plain
	}
	controller, err := auth.GetAccessController("token", parameters)
	if err != nil {
		return nil, nil, fmt.Errorf("auth.token: %w", err)
	}
	return controller, bundle, nil
}

// knownKeys removes keys of unsupported types from a JSON Web Key Set, because Distribution would
// reject the entire set if it contained such a key.
func knownKeys(text []byte) []byte {
	text = credentials.Plain(text)
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if json.Unmarshal(text, &set) != nil {
		return text // Distribution reports the invalid JSON when it reads the key set.
	}
	known := slices.DeleteFunc(slices.Clone(set.Keys), func(key json.RawMessage) bool { return json.Unmarshal(key, new(jose.JSONWebKey)) != nil })
	if len(known) == 0 || len(known) == len(set.Keys) {
		return text
	}
	set.Keys = known
	text, _ = json.Marshal(set) // Values that were just parsed always marshal.
	return text
}

// plainFile prepares a file for Distribution, which takes only a path. It applies convert to the
// file's content, and returns the path of a temporary file that holds the result. If convert
// changes nothing, it returns the original path instead. The caller must call cleanUp.
func plainFile(file string, convert func([]byte) []byte) (plain string, cleanUp func(), err error) {
	cleanUp = func() {}
	raw, err := os.ReadFile(file)
	if err != nil {
		return "", cleanUp, err
	}
	text := convert(raw)
	if bytes.Equal(text, raw) {
		return file, cleanUp, nil
	}
	f, err := os.CreateTemp("", "elliptics-registry-")
	if err != nil {
		return "", cleanUp, fmt.Errorf("%s: cannot write a temporary, re-encoded copy: %w", file, err)
	}
	cleanUp = func() { _ = os.Remove(f.Name()) }
	_, err = f.Write(text)
	if err = errors.Join(err, f.Close()); err != nil {
		cleanUp()
	}
	return f.Name(), cleanUp, err
}

// header is an http.ResponseWriter that keeps only the headers.
type header http.Header

func (h header) Header() http.Header       { return http.Header(h) }
func (header) Write(p []byte) (int, error) { return len(p), nil }
func (header) WriteHeader(int)             {}

// recordClaimedUser sets exchange.claimedUser, if the context belongs to a client's request.
func recordClaimedUser(ctx context.Context, user string) {
	if x, ok := ctx.Value(exchangeKey{}).(*exchange); ok {
		x.claimedUser = user
	}
}

// recordLackOfScope sets exchange.lacksScope and exchange.user. The request's token must have been
// verified.
func recordLackOfScope(r *http.Request) {
	_, claims, ok := parseBearer(r)
	if x := exchangeOf(r); ok && x != nil {
		x.user = claims.Subject
		x.lacksScope = true
	}
}
