package observe

import (
	"slices"
	"strings"
)

// These are the paths of the health checks. They need no authentication.
const (
	PathLive    = "/livez"
	PathReady   = "/readyz"
	PathStartup = "/startupz"
)

// HealthPaths lists the paths of all health checks.
var HealthPaths = []string{PathLive, PathReady, PathStartup}

// LocalStatusPath is the URL path that serves the registry's status to commands on the same
// machine. A client authenticates by sending the key from ReadStatusKey as its password, which
// proves that it can read the data directory. The request therefore needs no user account, and
// works even if the storage does not. Like the health check paths, this path is not affected by
// http.prefix.
const LocalStatusPath = "/statusz"

// OwnRoute returns the route name that logs and metrics use for a path outside the API.
func OwnRoute(path string) string {
	switch {
	case path == "/", strings.Contains(path, "/ui/"):
		return "page"
	case slices.Contains(HealthPaths, path), path == LocalStatusPath:
		return path[1:]
	}
	return "other"
}

// IsProbe reports whether a route is a health check.
func IsProbe(route string) bool { return route == "livez" || route == "readyz" || route == "startupz" }

// withoutCode removes the secret code from the path of an invitation whose # has been escaped
// or mistyped.
func withoutCode(path string) string {
	const invitation = "/ui/invitation"
	before, _, found := strings.Cut(path, invitation)
	isRepository := strings.Contains(before+"/", "/v2/") || strings.Contains(before, "/ui/")
	if found && !isRepository {
		return before + invitation
	}
	return path
}
