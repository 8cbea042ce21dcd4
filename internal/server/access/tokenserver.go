package access

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// TokenPath is where clients request tokens, relative to the registry's address. It is below /v2/,
// so that a proxy that forwards only /v2/ needs no extra rule.
const TokenPath = "/v2/token"

// minTokenLifetime is the minimum lifetime of a token in Docker's specification. Clients use a
// token for this long even if expires_in is shorter.
const minTokenLifetime = time.Minute

// maxForm is the maximum size of the body of a token request, in bytes.
const maxForm = 64 << 10

// tokenResponse is the response to a token request. It has the fields of both Docker's token
// authentication and OAuth 2, except for a refresh token. Docker would save a refresh token in its
// configuration file in place of the password, and Kubernetes could then not use that file to pull
// images.
type tokenResponse struct {
	Token       string    `json:"token"`
	AccessToken string    `json:"access_token"`
	TokenType   string    `json:"token_type"`
	ExpiresIn   int       `json:"expires_in"` // seconds
	IssuedAt    time.Time `json:"issued_at"`
}

// ServeHTTP issues tokens to users with a password, and to anonymous clients. A token contains the
// identity and the requested scopes; permissions are checked when it is used.
func (a *Authorizer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	var id Identity
	var query url.Values
	var err error
	switch r.Method {
	case http.MethodGet:
		query = r.URL.Query()
		var s authentication
		if s, err = a.authenticate(r, 0); s.token {
			// Refuse a bearer token as the credential here, so that a client cannot use one token
			// to obtain the next.
			err = errScheme
		}
		id = s.Identity
	case http.MethodPost:
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		if r.ParseForm() != nil {
			refuseToken(w, http.StatusBadRequest, "invalid_request", "the form cannot be read")
			return
		}
		query = r.PostForm
		if query.Get("grant_type") != "password" {
			refuseToken(w, http.StatusBadRequest, "unsupported_grant_type", "grant_type must be password")
			return
		}
		id, err = a.login(r, query.Get("username"), query.Get("password"))
	default:
		w.Header().Set("Allow", "GET, POST, OPTIONS")
		if r.Method != http.MethodOptions {
			refuseToken(w, http.StatusMethodNotAllowed, "invalid_request", "use GET or POST")
		}
		return
	}
	if err != nil {
		a.refuseLogin(w, r, err)
		return
	}
	scopes, err := parseScopes(query["scope"])
	if err != nil {
		refuseToken(w, http.StatusBadRequest, "invalid_scope", err.Error())
		return
	}
	now := time.Now()
	if least := now.Add(minTokenLifetime); !id.Expires.IsZero() && id.Expires.Before(least) {
		id.Expires = least
	}
	token, expires, err := a.tokens.issue(r.Context(), id, scopes, now)
	if err != nil {
		a.refuseLogin(w, r, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(tokenResponse{token, token, "Bearer", int(expires.Sub(now) / time.Second), now.UTC()})
}

func (a *Authorizer) refuseLogin(w http.ResponseWriter, r *http.Request, err error) {
	err = a.refusal(r, nil, err)
	refusal, ok := errors.AsType[*api.Refusal](err)
	if !ok {
		a.opt.Logger.Error("cannot check a login", "path", r.URL.Path, "error", err)
		w.Header().Set("Retry-After", "5")
		refuseToken(w, http.StatusServiceUnavailable, "temporarily_unavailable", "the registry cannot check logins now: its log says why")
		return
	}
	if wait := refusal.Header.Get("Retry-After"); wait != "" {
		w.Header().Set("Retry-After", wait)
	} else {
		w.Header().Set("WWW-Authenticate", "Basic realm="+strconv.Quote(a.PublicURL(r).Host))
	}
	refuseToken(w, refusal.Status, "invalid_grant", refusal.Message)
}

// refuseToken sends an error that is valid in both the OAuth 2 format and the registry format,
// because each client shows the message of only one of the two formats.
func refuseToken(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	registryCode := "UNAUTHORIZED"
	switch status {
	case http.StatusTooManyRequests:
		registryCode = "TOOMANYREQUESTS"
	case http.StatusServiceUnavailable:
		registryCode = "UNAVAILABLE"
	case http.StatusBadRequest, http.StatusMethodNotAllowed:
		registryCode = "UNSUPPORTED"
	}
	_ = json.NewEncoder(w).Encode(map[string]any{
		"error": code, "error_description": message,
		"errors": []map[string]string{{"code": registryCode, "message": message}},
	})
}
