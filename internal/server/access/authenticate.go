package access

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// authentication is the result of authenticating a request.
type authentication struct {
	Identity
	header bool    // the request's Authorization header held credentials
	token  bool    // the credentials were a bearer token that Authorizer.ServeHTTP has issued
	scopes []Scope // the token's scopes
	// inProcess is true if the identity comes from WithIdentity, which stands in for the header.
	inProcess bool
}

// Identify authenticates a request by its password. It refuses the bearer tokens that ServeHTTP
// issues, because such a token is valid only for the registry API, and only within its scopes. If
// the client is at fault, the error is a *api.Refusal.
func (a *Authorizer) Identify(r *http.Request) (Identity, error) {
	s, err := a.authenticate(r, 0)
	if err == nil && s.token {
		err = errScope
	}
	if err != nil {
		return Identity{}, a.refusal(r, nil, err)
	}
	s.User = a.withTeams(r.Context(), s.User)
	return s.Identity, nil
}

// SecretPrefix is the prefix of the secret of every robot token and personal token. Most clients
// send such a secret as a password, but some send it as a bearer token.
const SecretPrefix = "ellreg_"

// homebrewPlaceholder is the bearer token that Homebrew sends when it has no credentials.
const homebrewPlaceholder = "QQ=="

// authenticate checks the credentials of a request. grace extends the lifetime of a bearer token.
func (a *Authorizer) authenticate(r *http.Request, grace time.Duration) (authentication, error) {
	s, err := a.checkHeader(r, grace)
	if err == nil {
		s.Identity, err = a.complete(r.Context(), s.Identity)
	}
	return s, err
}

// complete gives an identity the stored groups of its sign-in or its account, and records the
// account's use. Every request needs this, because sessions, bearer tokens, and cached logins
// outlive a change of groups.
func (a *Authorizer) complete(ctx context.Context, id Identity) (_ Identity, err error) {
	if a.opt.SignIns != nil {
		id, err = a.opt.SignIns.WithGroups(ctx, id)
		if err != nil {
			return id, err
		}
	}
	id.User, err = a.opt.Users.WithGroups(ctx, id.User)
	if id.Account != "" && !a.opt.ReadOnly {
		a.opt.Users.Accounts.RecordUse(id.Account, a.opt.Logger)
	}
	return id, err
}

func (a *Authorizer) checkHeader(r *http.Request, grace time.Duration) (s authentication, err error) {
	if id, ok := identityIn(r.Context()); ok {
		return authentication{Identity: id, header: id.Name != "", inProcess: true}, a.check(r.Context(), id)
	}
	scheme, rest, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	bearer, isBearer := strings.TrimSpace(rest), strings.EqualFold(scheme, "Bearer")
	switch {
	case scheme == "", isBearer && bearer == homebrewPlaceholder:
		return s, nil
	case isBearer && strings.HasPrefix(bearer, SecretPrefix):
		s.header = true
		s.Identity, err = a.login(r, "", bearer)
		return s, err
	case strings.EqualFold(scheme, "Basic"):
		s.header = true
		user, password, ok := r.BasicAuth()
		if !ok {
			return s, ErrRefused
		}
		s.Identity, err = a.login(r, user, password)
		return s, err
	case isBearer && a.IssuesTokens():
		s.header, s.token = true, true
		s.Identity, s.scopes, err = a.tokens.open(r.Context(), bearer, grace)
		if err == nil {
			err = a.check(r.Context(), s.Identity)
		}
		if err == nil {
			a.opt.Authenticated(r, s.Identity)
		}
		return s, err
	}
	return s, errScheme
}

// login verifies a password. Successful logins are cached.
func (a *Authorizer) login(r *http.Request, user, password string) (Identity, error) {
	from := origin{address: a.opt.Client(r)}
	if a.opt.Forwarded != nil {
		from.forwarded = a.opt.Forwarded(r)
	}
	ctx := withOrigin(r.Context(), from)
	at := a.logins.sum(from.address, user, password)
	found, known := a.logins.get(at)
	if known && time.Since(found.at) < loginAuditInterval && a.check(ctx, found.id) == nil {
		a.opt.Authenticated(r, found.id)
		return found.id, nil
	}
	id, err := a.askSources(ctx, user, password)
	if genuine, ok := errors.AsType[*GenuineRefusal](err); ok {
		a.opt.Lapsed(r, genuine.User)
	} else if known && !expired(found.id) && (errors.Is(err, ErrRefused) || errors.As(err, new(throttledError))) {
		a.opt.Lapsed(r, found.id.Name)
	}
	switch {
	case err == nil:
		a.opt.Authenticated(r, id)
		a.logins.put(at, login{id, time.Now()})
		a.audit(r, Record{Action: ActionLogin, User: id.Name, Credential: id.Credential, Token: TokenID(id.Credential)})
	case errors.Is(err, ErrRefused):
		// Rate-limit the audit records for unknown users, so that anonymous clients cannot fill the
		// disk.
		seen := from.buckets("refused", perClient)
		if id.Name != "" || a.refused.wait(seen) == 0 {
			a.refused.add(seen)
			record := Record{Action: ActionLogin, User: id.Name, Denied: true, Reason: err.Error()}
			if explained, ok := errors.AsType[*ExplainedRefusal](err); ok {
				record.Token = explained.Token
			}
			a.audit(r, record)
		}
		if id.Name != "" { // An unknown name is not logged, because it may be a password.
			err = fmt.Errorf("%s: %w", id.Name, err)
		}
	}
	return id, err
}

func (a *Authorizer) askSources(ctx context.Context, user, password string) (Identity, error) {
	for _, s := range a.opt.Sources {
		id, err := s.Login(ctx, user, password)
		if errors.Is(err, ErrUnknown) {
			continue
		}
		if err == nil && (id.Name == "" || expired(id)) {
			err = errExpiredLogin
		}
		return id, err
	}
	return Identity{}, ErrRefused
}

var errExpiredLogin = &ExplainedRefusal{Message: "the login has expired; log in again"}

func expired(id Identity) bool { return !id.Expires.IsZero() && !time.Now().Before(id.Expires) }

// check returns an error if an identity is no longer valid.
func (a *Authorizer) check(ctx context.Context, id Identity) error {
	if id.Name == "" {
		return nil
	}
	if expired(id) {
		return errExpiredLogin
	}
	for _, s := range a.opt.Sources {
		if err := s.Check(ctx, id); !errors.Is(err, ErrUnknown) {
			return err
		}
	}
	return ErrRefused
}
