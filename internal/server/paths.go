package server

import (
	"slices"
	"strings"
)

// These are the paths of the health checks. They need no authentication.
const (
	pathLive    = "/livez"
	pathReady   = "/readyz"
	pathStartup = "/startupz"
)

// healthPaths lists the paths of all health checks.
var healthPaths = []string{pathLive, pathReady, pathStartup}

// LocalStatusPath is the URL path that serves the registry's status to commands on the same
// machine. A client authenticates by sending the key from ReadStatusKey as its password, which
// proves that it can read the data directory. The request therefore needs no user account, and
// works even if the storage does not. Like the health check paths, this path is not affected by
// http.prefix.
const LocalStatusPath = "/statusz"

// ownRoute returns the route name that logs and metrics use for a path outside the API.
func ownRoute(path string) string {
	switch {
	case path == "/", strings.Contains(path, "/ui/"):
		return "page"
	case slices.Contains(healthPaths, path), path == LocalStatusPath:
		return path[1:]
	}
	return "other"
}

// isProbe reports whether a route is a health check.
func isProbe(route string) bool { return route == "livez" || route == "readyz" || route == "startupz" }
