package access

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
)

// SessionLifetime is how long a session of the web pages lasts.
const SessionLifetime = 12 * time.Hour

// sessionAudience is the JWT audience of the tokens in the session cookies of the web pages. The
// registry API does not accept tokens with this audience, which protects the API from cross-site
// request forgery.
var sessionAudience = jwt.Audience{"pages"}

// Session describes the session of a user who has signed in to the web pages.
type Session struct {
	User    string
	ID      string // identifies the session, but cannot be used to sign in
	Began   time.Time
	Expires time.Time
}

// SignOuts stores the sessions that were signed out. All registries that use the same storage share
// this state.
type SignOuts interface {
	SignOut(ctx context.Context, s Session) error
	SignedOut(ctx context.Context, s Session) (bool, error)
}

// SignIns stores each person's latest sign-in with an issuer.
type SignIns interface {
	// WithGroups replaces the groups of a sign-in's session, or of a personal token from a sign-in,
	// with those of the person's latest sign-in. It returns other identities unchanged.
	WithGroups(ctx context.Context, id Identity) (Identity, error)
}

func sessionOf(secret string, c *claims) Session {
	sum := sha256.Sum256([]byte(secret))
	return Session{User: c.Subject, ID: hex.EncodeToString(sum[:16]), Began: c.IssuedAt.Time(), Expires: c.Expiry.Time()}
}

// SignIn checks a password and returns a session for the web pages. If the user is at fault, the
// error is a *api.Refusal.
func (a *Authorizer) SignIn(r *http.Request, user, password string) (id Identity, session string, err error) {
	if id, err = a.login(r, user, password); err != nil {
		return Identity{}, "", a.refusal(r, nil, err)
	}
	session, err = a.Session(r.Context(), id)
	return id, session, err
}

// Session starts a session of the web pages, and returns its signed token. It checks no password,
// so the caller must already have authenticated the user, for example with an OIDC issuer.
func (a *Authorizer) Session(ctx context.Context, id Identity) (string, error) {
	now := time.Now()
	session, _, err := a.tokens.sign(ctx, sessionAudience, id, nil, now, now.Add(SessionLifetime))
	return session, err
}

// ErrSessionUnchecked means that a session may be valid, but the storage cannot confirm that now.
var ErrSessionUnchecked = errors.New("the session cannot be checked now")

// SignedIn returns the identity of a session. It fails if the session was signed out, or if the
// session's credential or user is no longer valid. If the storage fails for what may be the session
// of a sign-in with an issuer, the error wraps ErrSessionUnchecked.
func (a *Authorizer) SignedIn(ctx context.Context, session string) (Identity, error) {
	c, err := a.tokens.verify(ctx, sessionAudience, session, time.Now())
	if errors.Is(err, errToken) {
		return Identity{}, err
	}
	if err != nil {
		return Identity{}, fmt.Errorf("%w: %w", ErrSessionUnchecked, err)
	}
	id, err := a.checkSession(ctx, c.identity(), sessionOf(session, &c))
	isInvalid := errors.Is(err, ErrRefused) || errors.Is(err, ErrUnknown)
	switch {
	case err == nil:
		id.User = a.withTeams(ctx, id.User)
		return id, nil
	case c.FollowsSignIn && !isInvalid:
		return Identity{}, fmt.Errorf("%w: %w", ErrSessionUnchecked, err)
	}
	return Identity{}, err
}

// checkSession completes the identity of a session, unless either has become invalid.
func (a *Authorizer) checkSession(ctx context.Context, id Identity, s Session) (Identity, error) {
	if err := a.check(ctx, id); err != nil {
		return id, err
	}
	isSignedOut, err := a.opt.SignOuts.SignedOut(ctx, s)
	if err != nil {
		return id, err
	}
	if isSignedOut {
		return id, fmt.Errorf("%w: the session was ended", ErrRefused)
	}
	return a.complete(ctx, id)
}

// SignOut invalidates a web session for all registry processes that use the same storage. It does
// nothing if the session is already invalid.
func (a *Authorizer) SignOut(ctx context.Context, session string) error {
	c, err := a.tokens.verify(ctx, sessionAudience, session, time.Now())
	if errors.Is(err, errToken) {
		return nil
	}
	if err != nil {
		return err
	}
	return a.opt.SignOuts.SignOut(ctx, sessionOf(session, &c))
}
