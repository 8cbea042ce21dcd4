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

// SessionLife is how long a session of the web pages lasts.
const SessionLife = 12 * time.Hour

// pages is the audience of sessions. The API does not accept them, so that a page
// of another site cannot use them there.
var pages = jwt.Audience{"pages"}

// Session is a session of the web pages.
type Session struct {
	User    string
	ID      string // does not reveal the session's secret
	Expires time.Time
}

// SignOuts remembers the sessions that their users have ended. All registries of a
// cluster share it.
type SignOuts interface {
	SignOut(ctx context.Context, s Session) error
	SignedOut(ctx context.Context, s Session) (bool, error)
}

func sessionOf(secret string, c *claims) Session {
	sum := sha256.Sum256([]byte(secret))
	return Session{User: c.Subject, ID: hex.EncodeToString(sum[:16]), Expires: c.Expiry.Time()}
}

// SignIn checks a password and returns a session for the web pages. The error is
// a *api.Refusal if it is the user's fault.
func (a *Authorizer) SignIn(r *http.Request, user, password string) (id Identity, session string, err error) {
	if id, err = a.login(r, user, password); err != nil {
		return Identity{}, "", a.refusal(r, nil, err)
	}
	session, err = a.Session(r.Context(), id)
	return id, session, err
}

// Session returns a session for a user who was authenticated elsewhere.
func (a *Authorizer) Session(ctx context.Context, id Identity) (string, error) {
	now := time.Now()
	session, _, err := a.tokens.sign(ctx, pages, id, nil, now, now.Add(SessionLife))
	return session, err
}

// SignedIn returns the identity of a session, unless the session was ended, or its
// credential or its user is no longer valid.
func (a *Authorizer) SignedIn(ctx context.Context, session string) (Identity, error) {
	c, err := a.tokens.verify(ctx, pages, session, time.Now())
	if err != nil {
		return Identity{}, err
	}
	id := c.identity()
	if err := a.check(ctx, id); err != nil {
		return Identity{}, err
	}
	ended, err := a.opt.SignOuts.SignedOut(ctx, sessionOf(session, &c))
	if err == nil && ended {
		err = fmt.Errorf("%w: the session was ended", ErrRefused)
	}
	if err != nil {
		return Identity{}, err
	}
	return id, nil
}

// SignOut ends a session on all registries. One that is not valid needs no end.
func (a *Authorizer) SignOut(ctx context.Context, session string) error {
	c, err := a.tokens.verify(ctx, pages, session, time.Now())
	if errors.Is(err, errToken) {
		return nil
	}
	if err != nil {
		return err
	}
	return a.opt.SignOuts.SignOut(ctx, sessionOf(session, &c))
}
