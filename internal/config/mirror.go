package config

import (
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// isUpstreamName reports whether name is valid as MirroredRegistry.Name.
func isUpstreamName(name string) bool {
	return name != "" && !strings.ContainsAny(name, "/:*?[]{}") && policy.CheckRepositories(name) == nil
}

// isOrigin reports whether a URL has only a scheme, a host, and perhaps a port and a final slash.
func isOrigin(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	return isURL(text) && !strings.Contains(text, "*") && strings.EqualFold(strings.TrimSuffix(text, "/"), u.Scheme+"://"+u.Host)
}

// ProxyPrivate returns proxy.private. In place of Distribution, whose cache serves whatever its
// login can read, the default is every repository.
func (s *Settings) ProxyPrivate() policy.Patterns {
	isUnset := yamldoc.IsNull(yamldoc.Get(yamldoc.Get(s.root, "proxy"), "private"))
	if isUnset && s.DistributionRoot != "" {
		return policy.Patterns{"**"}
	}
	return s.Config.Proxy.Private
}

// ProtectFormerCache tells the current and all later access rules which repositories were cached as
// private. It does nothing in a cache, which withholds them itself, and in place of Distribution,
// whose users expect them to be served.
func (s *Settings) ProtectFormerCache(former policy.FormerCache) {
	isCache := s.Config.Proxy.RemoteURL != "" || len(s.Config.Mirror.Registries) > 0
	if isCache || s.DistributionRoot != "" {
		return
	}
	s.formerCache = former
	s.ProtectPrivate(s.Policy)
}

// ProtectPrivate tells the access rules, if any, which private repositories the cache serves.
func (s *Settings) ProtectPrivate(rules *policy.Rules) {
	if rules.Access == nil {
		return
	}
	private := policy.Private{AllowsWholeUpstream: s.DistributionRoot != "", Former: s.formerCache}
	add := func(prefix string, repositories policy.Patterns) {
		if len(repositories) > 0 {
			private.Upstreams = append(private.Upstreams, policy.PrivateUpstream{Prefix: prefix, Repositories: repositories})
		}
	}
	if s.Config.Proxy.RemoteURL != "" {
		add("", s.ProxyPrivate())
	}
	for _, r := range s.Config.Mirror.Registries {
		add(r.Name+"/", r.Private)
	}
	rules.Access.Private = private
}

// hubAliases are the other names of docker.io.
var hubAliases = []string{"registry-1.docker.io", "index.docker.io", "registry.hub.docker.com", "hub.docker.com"}

// warnOfHubAlias warns if Docker Hub is mirrored only under a name that clients do not request.
func (d *decoder) warnOfHubAlias(section, name string, m *Mirror) {
	if slices.Contains(hubAliases, name) && !slices.Contains(m.Names(), "docker.io") {
		d.warn(section+"name", fmt.Sprintf("Docker and Podman bypass a cache of %s; name it docker.io", name))
	}
}

// warnOfBoolean warns if a list of private repositories is written like a switch.
func (d *decoder) warnOfBoolean(key string) {
	text, _ := yamldoc.Text(d.places[key].value)
	if _, isBool := yamldoc.ParseBool(text); isBool {
		d.warn(key, fmt.Sprintf(`this names a repository called %s; list the private repositories, such as ["acme/**"], or ["**"] for all`, text))
	}
}

// warnOfUpstreamHost warns of patterns in proxy.private that begin with a host name of upstream.
func (d *decoder) warnOfUpstreamHost(p *Proxy) {
	u, err := url.Parse(p.RemoteURL)
	if err != nil {
		return // checkEndpoints reports it.
	}
	hosts := append([]string{u.Hostname()}, p.Aliases...)
	if slices.Contains(hubAliases, u.Hostname()) {
		hosts = append(hosts, "docker.io")
	}
	for _, pattern := range p.Private {
		if host, rest, ok := strings.Cut(pattern, "/"); ok && slices.Contains(hosts, host) {
			d.warn("proxy.private", fmt.Sprintf("upstream's repository names do not begin with %s/; write %s", host, rest))
		}
	}
}

// warnOfPartialLogin warns of an upstream's username without a password, or the reverse.
func (d *decoder) warnOfPartialLogin(section string, l *Login) {
	hasPassword := l.Password != "" || l.PasswordFile != ""
	switch {
	case l.Exec != nil: // The credential helper supplies both.
	case l.Username != "" && !hasPassword:
		d.warn(section+"username", "the login has no password; add password, passwordfile, or exec, and quote a password that begins with #")
	case l.Username == "" && l.Password != "":
		d.warn(section+"password", "the login has no user; add username")
	case l.Username == "" && hasPassword:
		d.warn(section+"passwordfile", "the login has no user; add username")
	}
}

// expandUpstreams replaces the plain names in a value of mirror.registries with entries that have
// only a name. It returns a value of any other type t unchanged. The new nodes inherit their
// environment variable in variables.
func expandUpstreams(t reflect.Type, n *yaml.Node, variables map[*yaml.Node]string) *yaml.Node {
	if t != reflect.TypeFor[[]MirroredRegistry]() || yamldoc.IsNull(n) || n.Kind == yaml.MappingNode {
		return n
	}
	items := n.Content
	if n.Kind == yaml.ScalarNode {
		items = []*yaml.Node{n}
	}
	list := &yaml.Node{Kind: yaml.SequenceNode, Line: n.Line}
	for _, item := range items {
		names, _ := yamldoc.List(item, yamldoc.Word)
		isPlain := item.Kind == yaml.ScalarNode && len(names) > 0 && !strings.HasPrefix(item.Value, "name:")
		if !isPlain { // The decoder checks it, and reports a missing space after "name:".
			list.Content = append(list.Content, item)
			continue
		}
		for _, name := range names {
			entry := &yaml.Node{Kind: yaml.MappingNode, Line: item.Line}
			value := yamldoc.ToNode(name)
			yamldoc.Put(entry, "name", value)
			entry.Content[0].Line = item.Line
			variables[entry] = variables[item]
			variables[value] = variables[item]
			list.Content = append(list.Content, entry)
		}
	}
	return list
}

// LoadCache returns the settings of "serve --mirror": those of the file at path, or of
// Default(dataDir) if path is empty, with mirror.only and the upstreams in lists. It fails if the
// configuration already takes images from other registries.
func LoadCache(path, dataDir string, lists []string) (*Settings, error) {
	upstreams, err := splitUpstreams(lists)
	if err != nil {
		return nil, err
	}
	var conflict string
	complete := func(root *yaml.Node) {
		conflict = otherSource(root)
		section := subsection(root, "mirror")
		yamldoc.Put(section, "only", yamldoc.ToNode(true))
		yamldoc.Put(section, "registries", yamldoc.ToNode(upstreams))
	}
	var s *Settings
	if path == "" {
		s, err = defaultsWith(dataDir, complete)
	} else {
		s, err = loadWith(path, complete)
	}
	if conflict != "" {
		return nil, fmt.Errorf("--mirror cannot be combined with %s in the configuration or the environment; remove one of them", conflict)
	}
	if err != nil {
		return nil, err
	}
	s.flagUpstreams = upstreams
	return s, nil
}

// splitUpstreams splits the values of --mirror as a file's mirror.registries is split.
func splitUpstreams(lists []string) (upstreams []string, _ error) {
	for _, list := range lists {
		names, _ := yamldoc.Words(yamldoc.ToNode(list))
		if slices.ContainsFunc(names, func(name string) bool { return !isUpstreamName(name) }) {
			return nil, fmt.Errorf("--mirror: bad value%s; expected names such as docker.io,ghcr.io; a URL or a port needs mirror.registries in a configuration file", shown("", list))
		}
		upstreams = append(upstreams, names...)
	}
	if len(upstreams) == 0 {
		return nil, errors.New("--mirror: name the registries to cache, such as docker.io,ghcr.io")
	}
	return upstreams, nil
}

// CheckUpstreams fails if mirror.space is set without upstreams. Loading does not check this,
// because other commands share the configuration of "serve --mirror" without its flag.
func (s *Settings) CheckUpstreams() error {
	if m := &s.Config.Mirror; m.Space > 0 && len(m.Registries) == 0 {
		return s.InFile(errors.New("mirror.space: nothing is mirrored: list registries in mirror.registries, or in serve --mirror"))
	}
	return nil
}

// otherSource returns a key of the document that names another registry, or "".
func otherSource(root *yaml.Node) string {
	for _, key := range []string{"mirror.registries", "proxy.remoteurl", "follow"} {
		n := root
		for name := range strings.SplitSeq(key, ".") {
			n = yamldoc.Get(n, name)
		}
		if !yamldoc.IsNull(n) && (len(n.Content) > 0 || n.Value != "") {
			return key
		}
	}
	return ""
}

// Names returns the names of the upstreams.
func (m *Mirror) Names() (names []string) {
	for _, r := range m.Registries {
		names = append(names, r.Name)
	}
	return names
}

// publicImages has a small image for each well-known upstream.
var publicImages = map[string]string{
	"docker.io":       "library/alpine",
	"ghcr.io":         "containerd/busybox:1.36",
	"registry.k8s.io": "pause:3.10.2",
}

// Example returns the full name of an image to try the cache with. It has the placeholder IMAGE
// unless the upstream is well known, and all its repositories are mirrored.
func (r *MirroredRegistry) Example() string {
	image, ok := publicImages[r.Name]
	if !ok || len(r.Repositories) > 0 {
		image = "IMAGE"
	}
	return r.Name + "/" + image
}
