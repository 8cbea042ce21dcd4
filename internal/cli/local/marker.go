package local

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

// InstalledMarker is the marker file that the packages, the container image, and the Kubernetes
// manifests give to "serve --remember".
const InstalledMarker = "/var/lib/elliptics-registry-known/registry"

// DataMarker returns the default marker file of a data directory, or "" if it has none.
func DataMarker(dir string) string { return defaultMarker("data-", dir) }

// ConfigMarker is like DataMarker, for a configuration file.
func ConfigMarker(file string) string { return defaultMarker("config-", file) }

func defaultMarker(prefix, path string) string {
	state := datadir.UserState()
	if state == "" || path == "" {
		return ""
	}
	return filepath.Join(Absolute(state), prefix+digest.FromString(Absolute(path)).Encoded()[:16])
}

// HasHeldStore reports whether a data directory holds a store, or a marker file shows that it once
// did. False proves nothing, because "serve" may keep its marker file elsewhere, or have none.
func HasHeldStore(dir string) bool {
	if groups, _ := node.Groups(dir); len(groups) > 0 {
		return true
	}
	return slices.ContainsFunc([]string{InstalledMarker, DataMarker(dir)}, func(marker string) bool {
		if info, err := os.Stat(marker); err != nil || !info.Mode().IsRegular() {
			return false // A named pipe would block.
		}
		known, _ := os.ReadFile(marker)
		return strings.TrimSpace(string(known)) == Absolute(dir)
	})
}
