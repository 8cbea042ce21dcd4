package server

import (
	"cmp"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// A registry without logins is open to all programs that can reach it, including browsers. A
// malicious website can reach it from the user's browser by making the site's own host name resolve
// to the registry's address (DNS rebinding). hostGuard detects such requests, because they carry
// the website's name in the Host header.

// localNames are names by which containers and virtual machines reach their host.
var localNames = []string{
	"host.docker.internal", "gateway.docker.internal", "kubernetes.docker.internal", "host.containers.internal",
	"host.lima.internal", "host.minikube.internal", "host.orb.internal", "host.k3d.internal", "host.rancher-desktop.internal",
}

// hostGuard refuses the requests that a malicious website sends through the user's browser. It
// recognizes them by their Host and Origin headers.
type hostGuard struct {
	names []string // the host names to accept in the Host header, in lower case
	// cors is true if http.headers sets Access-Control-Allow-Origin. The guard then accepts
	// cross-origin requests.
	cors bool
	// onlyBrowsers lets all other clients pass, because they may use any name or proxy.
	onlyBrowsers bool
	logger       *slog.Logger
}

// newHostGuard returns a guard against DNS rebinding, or nil if the registry has logins, uses TLS,
// or allows all host names. Beyond loopback, a replacement for Distribution gets a guard only on
// request, because Distribution's browser front ends use any name.
func newHostGuard(s *config.Settings, addr net.Addr, log *slog.Logger) *hostGuard {
	c := s.Config
	tls := c.HTTP.TLS.Certificate != "" || c.HTTP.TLS.LetsEncrypt.CacheFile != ""
	if tls || s.HasLogins() || slices.Contains(s.Storage.Hosts, "*") {
		return nil
	}
	if s.DistributionRoot != "" && !onLoopback(addr) && !exposure.ReliesOnGuard() {
		return nil
	}
	g := &hostGuard{names: slices.Clone(localNames), logger: log, cors: len(c.HTTP.Headers.Values("Access-Control-Allow-Origin")) > 0}
	g.onlyBrowsers = !onLoopback(addr)
	for _, name := range s.Storage.Hosts {
		g.names = append(g.names, hostName(name))
	}
	if u, err := url.Parse(c.HTTP.Host); err == nil && u.Host != "" {
		g.names = append(g.names, hostName(u.Host))
	}
	if name, err := os.Hostname(); err == nil {
		g.names = append(g.names, hostName(name))
	}
	return g
}

// hostName returns the value of a Host header in lower case and without its port.
func hostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
}

// knows reports whether host is an acceptable Host header for this registry. Besides the names in
// g.names, it accepts IP addresses, names without a dot, and names below .localhost, because an
// attacker cannot register these in DNS.
func (g *hostGuard) knows(host string) bool {
	name := hostName(host)
	return !strings.Contains(name, ".") || net.ParseIP(name) != nil || strings.HasSuffix(name, ".localhost") ||
		slices.ContainsFunc(g.names, func(known string) bool {
			domain, isWildcard := strings.CutPrefix(known, "*")
			return name == known || isWildcard && strings.HasSuffix(name, domain)
		})
}

// sameOrigin rejects state-changing cross-origin requests from browsers (CSRF).
var sameOrigin = http.NewCrossOriginProtection()

// check refuses requests that another website may have sent. A nil guard allows every request.
func (g *hostGuard) check(r *http.Request) *api.Problem {
	switch {
	case g == nil, g.onlyBrowsers && !isFromBrowser(r):
		return nil
	case !g.knows(r.Host):
		return g.refuse(r, "unknown host "+clip.Text(hostName(r.Host), maxQuoted)+
			": use localhost or an IP address, or add the name to storage.elliptics.hosts or REGISTRY_STORAGE_ELLIPTICS_HOSTS")
	case !g.cors && sameOrigin.Check(r) != nil:
		return g.refuse(r, "changes from "+clip.Text(cmp.Or(r.Header.Get("Origin"), "another origin"), maxQuoted)+" are not allowed: see Access-Control-Allow-Origin in http.headers")
	}
	return nil
}

// isFromBrowser also needs the User-Agent, because a browser's same-origin GET over plain HTTP has
// neither of the other headers.
func isFromBrowser(r *http.Request) bool {
	return r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" || strings.HasPrefix(r.UserAgent(), "Mozilla/")
}

func (g *hostGuard) refuse(r *http.Request, message string) *api.Problem {
	g.logger.Warn("request refused", "remote", r.RemoteAddr, "reason", message)
	return api.Denied(message)
}

// maxQuoted limits how many bytes of a client's input a message repeats.
const maxQuoted = 100

func onLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

// warnWithoutAuthentication logs a warning if a replacement for Distribution is open to other
// machines. Any other registry would have refused to start, unless it is open on purpose.
func warnWithoutAuthentication(s *config.Settings, addr net.Addr, log *slog.Logger) {
	c := s.Config
	tcp, ok := addr.(*net.TCPAddr)
	if !ok || tcp.IP.IsLoopback() || s.DistributionRoot == "" || s.HasLogins() || s.AuthNone.IsSet() {
		return
	}
	can := "pull and push"
	switch {
	case options.ReadOnly(c), c.Proxy.RemoteURL != "", c.Mirror.Only:
		can = "pull"
	case c.Storage.Delete.Enabled:
		can = "pull, push, and delete"
	}
	log.Warn("NO AUTHENTICATION: anyone who can connect can "+can+" everything; configure auth, or listen on 127.0.0.1",
		"address", addr.String())
}
