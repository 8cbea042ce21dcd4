// Package imagehost spells a registry's host as the first part of an image name.
package imagehost

import "strings"

var defaultPorts = map[string]string{"http": ":80", "https": ":443"}

// Of returns the host of image names for a URL's scheme and host. Clients read "registry/app" as a
// name on Docker Hub, so a host without a dot gets the scheme's port, as in "registry:443/app".
func Of(scheme, host string) string {
	if strings.ContainsAny(host, ".:") || host == "localhost" {
		return host
	}
	return host + defaultPorts[scheme]
}

// AreSame reports whether two hosts differ at most in their case and in the scheme's default port.
func AreSame(scheme, a, b string) bool {
	port := defaultPorts[scheme]
	return strings.EqualFold(strings.TrimSuffix(a, port), strings.TrimSuffix(b, port))
}
