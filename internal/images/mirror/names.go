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

// hostName returns the canonical name of a registry's host for a scheme.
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

// LoginNames returns the names under which credential helpers may have the password
// for the registry at an address. docker login saves that for Docker Hub under the
// address of an older API.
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

// namesOf returns the names of the registry at an address, as hostName writes them.
func namesOf(address *url.URL, aliases []string) []string {
	names := []string{hostName(address.Host, address.Scheme)}
	for _, a := range aliases {
		names = append(names, hostName(a, address.Scheme))
	}
	return names
}

// otherRegistry is the key of a context: the client wants an image of a registry that
// is not mirrored here.
type otherRegistry struct{}

// Namespace returns the context for a request about an image of the registry ns,
// and reports whether that is the mirrored one. What only a name identifies is
// unknown here if it is not, so that clients go on to ns itself; what has a digest
// is served if it is here, and never asked for.
func (m *Mirror) Namespace(ctx context.Context, ns string) (context.Context, bool) {
	if slices.Contains(m.up.names, hostName(ns, m.up.url.Scheme)) {
		return ctx, true
	}
	return context.WithValue(ctx, otherRegistry{}, true), false
}

// unknown returns an error for what a client wants from another registry than the
// mirrored one; nil: it wants that.
func (m *Mirror) unknown(ctx context.Context, name string, err error) error {
	if ctx.Value(otherRegistry{}) == nil {
		return nil
	}
	return fmt.Errorf("%s: %w here: this registry mirrors %s only (see proxy.aliases)", name, err, m.up.names[0])
}
