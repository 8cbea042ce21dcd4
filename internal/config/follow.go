package config

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// FollowedRegistry is an entry of the follow section: a registry whose repositories this registry
// copies and keeps current.
type FollowedRegistry struct {
	Name string // identifies the followed registry in commands, metrics, and stored data
	URL  string `is:"url"`
	Login
	CA           string        `is:"path"`         // PEM file with additional CA certificates
	Repositories []string      `is:"repositories"` // the repositories to copy, by their names at the source; default: all
	Tags         []string      `is:"tags"`         // the tags to copy; default: all
	Into         string        // the prefix that is added to the names of the copied repositories; default: none
	Check        time.Duration // the polling interval; default: one minute
	Rate         Size          // limits the download rate, in bytes per second; 0 means no limit
	Connections  int           `json:",omitzero"` // limits the connections for one layer; default: 16
	// Deltas makes this registry request rebuilt layers as deltas. It is omitted from JSON like
	// Tokens.
	Deltas bool `json:",omitzero"`
	// FollowDeletions makes this registry delete its copy of a tag once the source has deleted the
	// tag.
	FollowDeletions bool
	// FollowRetention exempts the source's routine changes from MaxChanged, extends FollowDeletions
	// to repositories that become empty, and keeps the untagged images that the source still has.
	// It is omitted from JSON like Tokens.
	FollowRetention bool `json:",omitzero"`
	// MaxChanged limits the percentage of the followed tags that this registry moves or deletes
	// within a day. If the source changes more tags, an operator must confirm the changes. Five
	// changes a day are always allowed. The default is 25, and 100 turns the limit off.
	MaxChanged int
	// Tokens makes this registry copy the tokens of the source's robot accounts, as well as the
	// revocations of these tokens.
	//
	// The field is omitted from JSON while it is false, because cluster members compare hashes of
	// their settings' JSON. An extra field would make the hash differ from that of a member that
	// runs an earlier version.
	Tokens bool `json:",omitzero"`
}

// Selects reports whether a local repository is one that this entry follows. That is the case if
// the name begins with the prefix Into, and the rest of the name matches Repositories.
func (f *FollowedRegistry) Selects(repository string) bool {
	name, below := strings.CutPrefix(repository, f.Into+"/")
	return (below || f.Into == "") && (len(f.Repositories) == 0 || policy.Patterns(f.Repositories).Match(name))
}

// minFollowCheck is the shortest interval at which a follower may poll its source registry. Without
// this minimum, a mistyped unit, such as ms for m, could flood the source with requests.
const minFollowCheck = 100 * time.Millisecond

var (
	followName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)
	namePrefix = regexp.MustCompile(`^[a-z0-9]+(([./_]|__|-+)[a-z0-9]+)*$`)
)

// checkFollow checks the follow section.
func (d *decoder) checkFollow(c *Config) {
	if len(c.Follow) > 0 && c.Proxy.RemoteURL != "" {
		d.refuse("follow", "a registry with a proxy section stores only that upstream's images; list the upstream in mirror.registries instead")
	}
	if len(c.Follow) > 0 && c.Storage.Maintenance.ReadOnly.Enabled {
		d.warn("follow", "no effect while storage.maintenance.readonly is enabled; followed repositories refuse pushes anyway")
	}
	for i := range c.Follow {
		f, key := &c.Follow[i], fmt.Sprintf("follow[%d].", i)
		switch {
		case f.Name == "":
			d.missing(key+"name", "; commands and metrics use it, as in hq")
		case !followName.MatchString(f.Name):
			d.bad(key+"name", f.Name, "up to 63 lower-case letters, digits, dots, and hyphens, as in hq")
		case slices.ContainsFunc(c.Follow[:i], func(other FollowedRegistry) bool { return other.Name == f.Name }):
			d.bad(key+"name", f.Name, "a name that no other source has")
		}
		switch u, err := url.Parse(f.URL); {
		case f.URL == "":
			d.missing(key+"url", "; give the address of the source, such as https://registry.example.org")
		case err == nil && u.User != nil:
			d.refuse(key+"url", "the address is shown to users, so it must not contain credentials; use username and passwordfile")
		case strings.ContainsAny(f.URL, "?#"):
			d.refuse(key+"url", "the address is shown to users, so it must not contain a query or a fragment; for a token, use username and passwordfile")
		case isOwnAddress(f.URL, &c.HTTP):
			d.warn(key+"url", "this is the registry's own address, so nothing is copied; that is right only after a failover under the source's name")
		}
		first, _, _ := strings.Cut(f.Into, "/")
		if f.Into != "" && !namePrefix.MatchString(f.Into) {
			d.bad(key+"into", f.Into, "the first part of the local names, such as hq")
		} else if c.Mirror.Has(first) {
			d.bad(key+"into", f.Into, "a prefix that no registry in mirror.registries has")
		}
		if d.given(key+"check") && f.Check < minFollowCheck {
			d.bad(key+"check", d.places[key+"check"].value, "a time of at least 100ms, as in 30s")
		}
		if d.given(key+"maxchanged") && (f.MaxChanged < 1 || f.MaxChanged > 100) {
			d.bad(key+"maxchanged", f.MaxChanged, "a percentage from 1 to 100")
		}
		d.checkConnections(key, f.Connections)
		if f.Exec != nil && f.Exec.Command == "" {
			d.missing(key+"exec.command", "; give a credential helper, such as docker-credential-ecr-login")
		}
		d.checkLogin(key, &f.Login)
		if f.Username != "" && f.Password+f.PasswordFile == "" && f.Exec == nil {
			d.missing(key+"passwordfile", "; username needs a password")
		} else if f.Username == "" && f.Password+f.PasswordFile != "" {
			d.missing(key+"username", "; a password needs one")
		}
		if f.Tokens && !f.HasLogin() {
			d.missing(key+"username", "; tokens needs a login with the permission admin at the source")
		}
		isOpen := c.Auth.Type() == "" && !d.has("policy.access")
		if f.Tokens && isOpen {
			d.warn(key+"tokens", "the copied tokens have no effect, because this registry has neither auth nor policy.access")
		}
		f.Check, f.MaxChanged = cmp.Or(f.Check, time.Minute), cmp.Or(f.MaxChanged, 25)
	}
}

// Has reports whether one of the mirrored registries has the given name.
func (m *Mirror) Has(name string) bool {
	return slices.ContainsFunc(m.Registries, func(r MirroredRegistry) bool { return r.Name == name })
}
