package options

import (
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Writes decides which changes a registry refuses to every client, whatever the access rules
// permit. The registry API, the web pages, and "check-access" share it, so that they agree.
type Writes struct {
	Config *config.Config
	// Suspended returns why the running registry is temporarily read-only, or "". It may be nil.
	Suspended func() string
}

// WhyRefused returns why an action is refused in every repository, or "" if it is not.
func (w Writes) WhyRefused(action policy.Action) string {
	if w.Config.Mirror.Only && (action == policy.Push || action == policy.Delete) {
		return "this registry is only a cache, and accepts no pushes or deletions"
	}
	return w.WhyDisabled(action)
}

// WhyDisabled is like WhyRefused, but ignores mirror.only, which restricts only clients. It is for
// the registry's own work, such as retention.
func (w Writes) WhyDisabled(action policy.Action) string {
	changesImages := action == policy.Push || action == policy.Delete
	switch {
	case action == policy.Pull || action.IsGlobal():
		return ""
	case changesImages && w.Config.Proxy.RemoteURL != "":
		return "this registry is a mirror: push to the upstream registry"
	case ReadOnly(w.Config):
		return "this registry is read-only"
	}
	// A suspended registry still serves pulls, and its pull rules need current scans.
	if w.Suspended != nil && action != policy.Scan {
		if why := w.Suspended(); why != "" {
			return why
		}
	}
	if action == policy.Delete && !w.Config.Storage.Delete.Enabled {
		return "deletion is disabled: set storage.delete.enabled, or REGISTRY_STORAGE_DELETE_ENABLED=true"
	}
	return ""
}

// WhyRefusedIn is like WhyRefused, but also covers mirrored and followed repositories. It does not
// read the storage, so its answer for a followed repository names the exceptions.
func (w Writes) WhyRefusedIn(repository string, action policy.Action) string {
	if why := w.WhyRefused(action); why != "" || action != policy.Push && action != policy.Delete {
		return why
	}
	for _, r := range w.Config.Mirror.Registries {
		if strings.HasPrefix(repository, r.Name+"/") {
			if action == policy.Delete {
				return "" // removes the cached copy
			}
			return "the repository has the name of the mirrored registry " + r.Name
		}
	}
	if source := w.Source(repository); source != "" {
		return fmt.Sprintf("the repository follows the source %q, unless it was promoted or has never been copied from there", source)
	}
	return ""
}

// Source returns the name of the entry in the follow section that selects a repository, or "".
func (w Writes) Source(repository string) string {
	i := slices.IndexFunc(w.Config.Follow, func(f config.FollowedRegistry) bool { return f.Selects(repository) })
	if i < 0 {
		return ""
	}
	return w.Config.Follow[i].Name
}
