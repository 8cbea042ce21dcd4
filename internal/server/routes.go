package server

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/signin"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// routes returns the handler for http.addr. The paths below /v2/ are defined in
// internal/server/api/route.go, and the paths of http.debug.addr are defined in newDebugServer.
func (s *Server) routes() http.Handler {
	c, h := s.config, s.registry
	known := newHostGuard(s.settings, s.listener.Addr(), s.log).check
	prefix := strings.TrimRight(c.HTTP.Prefix, "/")
	root := literal(prefix)
	images := s.whenReady(h.API)
	pages := ready.Gate(s.pages, known, s.ready.RequireLogins, s.requireLocalForPages, s.requireMarkerForPage)

	table := map[string]http.Handler{
		"/":           images, // /v2/, and 404 for unknown paths
		root + "/ui/": http.StripPrefix(prefix, pages),
		root + "/ui":  ready.Gate(s.toPages(images), known),
	}
	if root != "" {
		table[root] = table[root+"/ui"]
		table[root+"/{$}"] = table[root+"/ui"]
	}
	// If http.host has a path, the links in the web pages begin with that path, and a proxy
	// normally strips it from requests. Serve the pages below that path too, so that the links also
	// work in a browser that bypasses the proxy.
	if host, err := url.Parse(c.HTTP.Host); err == nil && strings.Trim(host.Path, "/") != "" {
		table[literal(host.Path)+"/ui/"] = http.StripPrefix(strings.TrimRight(host.Path, "/"), pages)
	}
	alive := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}) // Load balancers request "/" as a health check.
	table["/{$}"] = ready.Gate(s.toPages(alive), known)
	if h.Authorizer.IssuesTokens() {
		table[root+access.TokenPath] = s.whenReady(withHeader(c.HTTP.Headers, h.Authorizer))
	}
	if h.Authorizer != nil {
		table["GET "+root+follow.TokensPath] = s.whenReady(withHeader(c.HTTP.Headers, http.HandlerFunc(h.ServeTokens)))
	}
	if h.SignIn != nil {
		table[root+signin.Path] = s.whenReady(withHeader(c.HTTP.Headers, http.StripPrefix(prefix, h.SignIn)))
		table[root+signin.Path+"/"] = table[root+signin.Path]
	}
	for _, r := range c.Mirror.Registries {
		address := "GET " + root + "/" + r.Name + "/v2"
		table[address] = s.whenReady(mirroredRegistry(prefix, r.Name, h.API))
		table[address+"/"] = table[address]
	}
	for _, path := range observe.HealthPaths {
		table[path] = ready.Handler(s.ready.Condition)
	}
	table["GET "+observe.LocalStatusPath] = http.HandlerFunc(s.serveLocalStatus)

	mux := http.NewServeMux()
	for pattern, handler := range table {
		mux.Handle(pattern, handler)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if x := observe.ExchangeOf(r); x != nil && x.Repository != "" { // The path is one of the API's.
			awaitFirstTurn(r)
			images.ServeHTTP(w, r)
			return
		}
		handler, pattern := mux.Handler(r)
		if pattern == "/" || pattern == "" {
			// Call the API handler directly. If the path is not clean, ServeMux would redirect to
			// the cleaned path, and pushing clients do not follow that redirect.
			handler = images
		}
		handler.ServeHTTP(w, r)
	})
}

// whenReady returns a handler that calls next only while the registry can serve the request.
func (s *Server) whenReady(next http.Handler) http.Handler {
	known := newHostGuard(s.settings, s.listener.Addr(), s.log).check
	checks := append([]ready.Check{known, s.ready.RequireLogins, s.ready.RequireHealthy, ready.RequireClock(time.Now), s.requireMarker}, s.registry.Checks()...)
	return ready.WithStaleReads(ready.Gate(next, checks...), &s.settings.Storage)
}

// requireLocalForPages keeps the pages of a replacement for Distribution from bypassing a proxy.
// Distribution serves nothing outside /v2/, so the proxy may ask for a password only there.
func (s *Server) requireLocalForPages(r *http.Request) *api.Problem {
	mayRelyOnProxy := s.settings.DistributionRoot != "" && s.config.Auth.Type() == "" && !s.settings.AuthNone.IsSet()
	if !mayRelyOnProxy || login.IsLocal(r) {
		return nil
	}
	return api.Denied("without auth, the pages answer only requests from the registry's own machine: configure auth, or set REGISTRY_AUTH=none to open them")
}

// literal escapes a configured path, which may contain any characters, for use in a ServeMux
// pattern. The result has no trailing slash.
func literal(p string) string {
	u := url.URL{Path: path.Clean("/" + p)}
	return strings.TrimSuffix(u.EscapedPath(), "/")
}

// toPages returns a handler that redirects browsers to the web pages if they may see them, and
// calls next for all other clients.
func (s *Server) toPages(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-cache")
		w.Header().Set("Vary", "Accept")
		wantsPage := (r.Method == http.MethodGet || r.Method == http.MethodHead) && strings.Contains(r.Header.Get("Accept"), "text/html")
		if wantsPage && s.requireLocalForPages(r) == nil {
			http.Redirect(w, r, s.pages.Base(r), http.StatusFound)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// mirroredRegistry serves a mirrored registry under its own base path, such as /docker.io/v2/, for
// use in Docker's registry-mirrors setting. Docker sends its Docker Hub credentials to that
// address. These credentials are meaningless to this registry, so every client is treated as
// anonymous.
func mirroredRegistry(prefix, name string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := strings.TrimPrefix(r.URL.Path, prefix+"/"+name+"/v2")
		if strings.Trim(path, "/") == "" {
			w.Header().Set("Docker-Distribution-API-Version", "registry/2.0")
			w.WriteHeader(http.StatusOK)
			return
		}
		r = r.Clone(r.Context())
		r.Header.Del("Authorization")
		query := r.URL.Query()
		query.Set("ns", name)
		r.URL.Path = prefix + "/v2" + path
		r.URL.RawPath = ""
		r.URL.RawQuery = query.Encode()
		next.ServeHTTP(w, r)
	})
}

// withHeader returns a handler that sets the given response headers, and then calls next. The
// headers come from the configuration key http.headers.
func withHeader(header http.Header, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for key, values := range header {
			w.Header()[http.CanonicalHeaderKey(key)] = slices.Clone(values)
		}
		next.ServeHTTP(w, r)
	})
}
