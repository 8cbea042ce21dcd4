package signin

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
)

// flowLifetime limits the time for signing in with the issuer.
const flowLifetime = 10 * time.Minute

// pending is the state of a sign-in that has not finished yet.
type pending struct {
	oidc.Flow
	Pages bool   `json:"pages,omitempty"` // the user wants only a session on the web pages, and no token
	Next  string `json:"next,omitempty"`  // the path of the web page to return to
}

// cookies stores the state of an unfinished sign-in in a browser cookie.
type cookies struct{ secure bool }

// name returns the name of the cookie. With HTTPS, the name has a prefix that makes browsers accept
// the cookie only from this exact host, not from other hosts of its domain.
func (c cookies) name() string {
	if c.secure {
		return "__Host-elliptics-login"
	}
	return "elliptics-login"
}

func (c cookies) cookie(value string, age time.Duration) *http.Cookie {
	return &http.Cookie{
		Name: c.name(), Value: value, Path: "/", MaxAge: int(age / time.Second),
		// Use SameSite=Lax, because with Strict the browser would omit the cookie when the issuer
		// redirects the user back to the registry.
		Secure: c.secure, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	}
}

func (c cookies) set(w http.ResponseWriter, flow pending) {
	value, err := json.Marshal(flow)
	if err != nil {
		panic(err) // This cannot happen, because every field can be encoded.
	}
	http.SetCookie(w, c.cookie(base64.RawURLEncoding.EncodeToString(value), flowLifetime))
}

// take returns the pending sign-in, or the zero value if there is none. It also removes the cookie,
// because the cookie may be used only once.
func (c cookies) take(w http.ResponseWriter, r *http.Request) (flow pending) {
	http.SetCookie(w, c.cookie("", -time.Second))
	found, err := r.Cookie(c.name())
	if err != nil {
		return flow
	}
	value, err := base64.RawURLEncoding.DecodeString(found.Value)
	if err != nil || json.Unmarshal(value, &flow) != nil {
		return pending{}
	}
	return flow
}
