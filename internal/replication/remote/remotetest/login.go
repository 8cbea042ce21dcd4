package remotetest

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// WithTokens puts the anonymous, expiring tokens of ECR Public in front of a registry's
// repositories. It is for tests that inject their own faults.
func WithTokens(registry http.Handler) http.Handler {
	f := &Fake{Product: Named("ECR Public"), Public: true}
	f.Scope = "" // A scope of its own would cost a challenge for every request.
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token":
			f.issueToken(w, r)
		case f.isAuthorized(r, ""), !route.MatchString(r.URL.Path):
			registry.ServeHTTP(w, r)
		default:
			f.challenge(w, r, "")
		}
	})
}

// token is the content of a bearer token.
type token struct {
	User    string
	Scopes  []string
	Expires time.Time
}

// tokenOf returns a request's token, or the zero value.
func tokenOf(r *http.Request) (t token) {
	content, _ := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	_ = json.Unmarshal(content, &t) // An invalid token grants nothing.
	return t
}

func hasPassword(r *http.Request) bool {
	user, password, _ := r.BasicAuth()
	return (user == User || user == Admin) && password == Password
}

func (f *Fake) issueToken(w http.ResponseWriter, r *http.Request) {
	user, _, hasLogin := r.BasicAuth()
	scopes := r.URL.Query()["scope"]
	var repository string
	if len(scopes) > 0 && strings.HasPrefix(scopes[0], "repository:") {
		repository = strings.Split(scopes[0], ":")[1]
	}
	checksRepository := f.RefusesTokens && f.Public && !hasLogin && repository != ""
	switch {
	case checksRepository && f.isPrivate(repository):
		refuse(w, http.StatusUnauthorized, "UNAUTHORIZED")
		return
	case checksRepository && !f.exists(r, repository):
		refuse(w, http.StatusForbidden, "DENIED")
		return
	case hasPassword(r), f.Public && !hasLogin:
	case !f.Harbor:
		refuse(w, http.StatusUnauthorized, "UNAUTHORIZED")
		return
	case f.Public: // Harbor answers a wrong password with an anonymous token.
		user = ""
	default:
		user, scopes = "", nil
	}
	expires := time.Now().Add(cmp.Or(f.TokenLifetime, time.Minute))
	content, _ := json.Marshal(token{user, scopes, expires}) // This type is always valid.
	send(w, map[string]string{"token": base64.RawURLEncoding.EncodeToString(content)})
}

func (f *Fake) isPrivate(repository string) bool {
	_, isPrivate := f.Private.Load(repository)
	return isPrivate
}

func (f *Fake) exists(r *http.Request, repository string) bool {
	isListed, err := f.Store.Listed(r.Context())
	return err == nil && isListed(repository)
}

func pullScope(repository string) string { return "repository:" + repository + ":pull" }

func (f *Fake) mayPull(r *http.Request, repository string) bool {
	isVisible := f.Public || strings.HasPrefix(repository+"/", Project+"/")
	return isVisible && !f.isPrivate(repository) && f.isAuthorized(r, pullScope(repository))
}

// isAuthorized reports whether a request has a valid login for a scope, which may be empty.
func (f *Fake) isAuthorized(r *http.Request, scope string) bool {
	t := tokenOf(r)
	switch {
	case f.NoLogin:
		return true
	case time.Now().Before(t.Expires):
		return !f.BasicAuth && (scope == "" || slices.Contains(t.Scopes, scope))
	}
	return (f.BasicAuth || f.Harbor) && hasPassword(r)
}

// challenge refuses a request that lacks a valid login.
func (f *Fake) challenge(w http.ResponseWriter, r *http.Request, scope string) {
	hasLogin := r.Header.Get("Authorization") != ""
	switch {
	case f.ExpiredStatus != 0 && hasLogin && !f.isAuthorized(r, ""):
		refuse(w, f.ExpiredStatus, "DENIED")
		return
	case f.BasicAuth, f.Harbor && (hasLogin || r.URL.Path == "/v2/_catalog"):
		w.Header().Set("WWW-Authenticate", `Basic realm="fake"`)
	default:
		scheme := "http"
		if r.TLS != nil {
			scheme = "https"
		}
		service := "fake"
		if f.Harbor {
			service = "harbor-registry"
		}
		w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="%s://%s/token",service=%q,scope=%q`, scheme, r.Host, service, cmp.Or(f.Scope, scope)))
	}
	refuse(w, http.StatusUnauthorized, "UNAUTHORIZED")
}
