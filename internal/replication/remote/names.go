package remote

import (
	"net/url"
	"slices"
	"strings"
)

// dockerHub is the host that actually serves the images of docker.io.
const dockerHub = "registry-1.docker.io"

// hubNames are names for Docker Hub in references, configurations and clients.
var hubNames = []string{"docker.io", "index.docker.io", "registry.hub.docker.com", "hub.docker.com", dockerHub}

// HostName returns the canonical form of a registry's host name: in lower case, and without the
// default port of the given URL scheme. All names of Docker Hub become registry-1.docker.io.
func HostName(host, scheme string) string {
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

// LoginNames returns the names under which a credential helper may store the password for a
// registry. For Docker Hub, "docker login" uses the address of the old v1 API.
func LoginNames(address string) []string {
	u, err := parse(address)
	if err != nil {
		return []string{address}
	}
	names := []string{u.Host}
	if HostName(u.Host, u.Scheme) == dockerHub {
		names = append(names, "https://index.docker.io/v1/")
	}
	return names
}

// namesOf returns the canonical host names of a registry and its aliases.
func namesOf(address *url.URL, aliases []string) []string {
	names := []string{HostName(address.Host, address.Scheme)}
	for _, a := range aliases {
		names = append(names, HostName(a, address.Scheme))
	}
	return names
}
