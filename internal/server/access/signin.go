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

// SignedIn returns the identity of a session. It fails if the session was signed out, or if the
// session's credential or user is no longer valid.
func (a *Authorizer) SignedIn(ctx context.Context, session string) (Identity, error) {
	c, err := a.tokens.verify(ctx, sessionAudience, session, time.Now())
	if err != nil {
		return Identity{}, err
	}
	id := c.identity()
	if err := a.check(ctx, id); err != nil {
		return Identity{}, err
	}
	signedOut, err := a.opt.SignOuts.SignedOut(ctx, sessionOf(session, &c))
	if err == nil && signedOut {
		err = fmt.Errorf("%w: the session was ended", ErrRefused)
	}
	if err == nil {
		id.User, err = a.asAccount(ctx, id.User)
	}
	if err != nil {
		return Identity{}, err
	}
	id.User = a.withTeams(ctx, id.User)
	return id, nil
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
