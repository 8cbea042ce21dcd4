package mirror

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// dockerHub is the host with the images of docker.io.
const dockerHub = "registry-1.docker.io"

// hubNames are names for Docker Hub in references, configurations and clients.
var hubNames = []string{"docker.io", "index.docker.io", "registry.hub.docker.com", "hub.docker.com", dockerHub}

// hostName returns the canonical form of a registry's host name, for the given URL scheme.
func hostName(host, scheme string) string {
	host = strings.ToLower(host)
	switch scheme {
	case "https":
		host = strings.TrimSuffix(host, ":443")
	case "http":
		host = strings.TrimSuffix(host, ":80")
	}
	if slices.Contains(hubNames, host) {
		return dockerHub
	}
	return host
}

// LoginNames returns the names under which a credential helper may store the password for a registry. For Docker
// Hub, "docker login" uses the address of the old v1 API.
func LoginNames(address string) []string {
	u, err := parse(address)
	if err != nil {
		return []string{address}
	}
	names := []string{u.Host}
	if hostName(u.Host, u.Scheme) == dockerHub {
		names = append(names, "https://index.docker.io/v1/")
	}
	return names
}

// namesOf returns the canonical host names of a registry and its aliases.
func namesOf(address *url.URL, aliases []string) []string {
	names := []string{hostName(address.Host, address.Scheme)}
	for _, a := range aliases {
		names = append(names, hostName(a, address.Scheme))
	}
	return names
}

// otherRegistry is a context key. It marks a request for a registry that is not mirrored.
type otherRegistry struct{}

// Namespace handles the ns query parameter, in which a client names the registry that an image comes from. It
// returns the context for such a request, and reports whether the named registry is this mirror's upstream. If it is
// another registry, tags are reported as unknown, so that the client falls back to that registry. Requests by digest
// are then served from the cache, but never fetched.
func (m *Mirror) Namespace(ctx context.Context, ns string) (context.Context, bool) {
	if slices.Contains(m.up.names, hostName(ns, m.up.url.Scheme)) {
		return ctx, true
	}
	return context.WithValue(ctx, otherRegistry{}, true), false
}

// checkNamespace returns nil unless the client has named a registry other than this mirror's upstream (see
// Namespace). In that case, it returns an error that wraps err.
func (m *Mirror) checkNamespace(ctx context.Context, name string, err error) error {
	if ctx.Value(otherRegistry{}) == nil {
		return nil
	}
	return fmt.Errorf("%s: %w here: this registry mirrors %s only (see proxy.aliases)", name, err, m.up.names[0])
}
