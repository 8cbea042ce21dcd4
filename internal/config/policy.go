package config

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// defaultMirrorTTL is the default of proxy.ttl, the same as Distribution's.
const defaultMirrorTTL = 7 * 24 * time.Hour

// MirrorTTL returns how long the pull-through cache of the proxy section keeps an image after its
// last pull. Zero means forever.
func MirrorTTL(c *Config) time.Duration {
	if c.Proxy.TTL == nil {
		return defaultMirrorTTL
	}
	return *c.Proxy.TTL
}

// cacheRules returns a retention rule that removes images that have not been pulled for ttl. If ttl
// is 0, it returns no rule.
func cacheRules(ttl time.Duration) *policy.Rules {
	if ttl == 0 {
		return &policy.Rules{}
	}
	all := policy.Patterns{"**"}
	return &policy.Rules{Retention: []policy.Retention{{Name: "proxy.ttl", Repositories: all, Tags: all, Pushed: ttl, Pulled: ttl, Untagged: ttl, DigestTagged: true}}}
}

// minPulled is the shortest period that the "pulled" key of a retention rule may give. A shorter
// period could not be enforced, because the registry records only the day of an image's last pull,
// not the time.
const minPulled = 48 * time.Hour

// rules validates the policy section and converts it to policy.Rules.
func (d *decoder) rules(c *Config) *policy.Rules {
	p := &c.Policy
	k := rulesChecker{decoder: d, config: c, names: make(map[string]bool), clients: newClients(c)}
	if d.isProposal {
		k.clients.notAnIssuer = "is not an issuer of the running registry, which learns of a new one in auth.oidc only at a restart"
	}
	rules := &policy.Rules{Access: k.access(c)}
	rules.Pull = k.pullRules(c, rules.Access)
	k.checkIssuersSayUsers(rules)
	if t := p.Teams; t != nil {
		rules.TeamRetention = t.Retention
		rules.TeamImmutable = t.Immutable
		rules.TeamWebhooks = t.Webhooks
	}
	d.noEffect(rules.TeamRetention && !c.Storage.Delete.Enabled, "without storage.delete.enabled", teamsKey+".", "retention")
	for i, t := range p.Immutable {
		k.rule("immutable", i, t.Name, t.Repositories)
		k.needs("repositories", t.Repositories)
		k.needs("tags", t.Tags)
		k.checkEmptyKeys()
		k.exceptions(t.Tags, t.Except)
		rules.Immutable = append(rules.Immutable, policy.Immutable{Name: t.Name, Repositories: t.Repositories, Tags: t.Tags, Except: t.Except})
	}
	rules.Quotas = k.quotas(p)
	for i, t := range p.Retention {
		k.rule("retention", i, t.Name, t.Repositories)
		k.needs("repositories", t.Repositories)
		r := policy.Retention{
			Name: t.Name, Repositories: t.Repositories, Tags: t.Tags, Except: t.Except, Newest: t.Newest, NewestImages: t.NewestImages, Bytes: int64(t.Bytes),
			Pushed: k.age("pushed", t.Pushed, time.Hour), Pulled: k.age("pulled", t.Pulled, minPulled), Untagged: k.age("untagged", t.Untagged, time.Hour),
			DigestTagged: t.DigestTagged,
		}
		d.noEffect(r.Untagged == 0, "without untagged", k.at, "digesttagged")
		// A budget without its unit would delete nearly everything, so it must stop the start.
		lacksUnit := slices.ContainsFunc(d.tolerated, func(m mistake) bool { return m.key == k.at+"bytes" })
		switch {
		case t.Newest < 0:
			d.bad(k.at+"newest", t.Newest, "a number of tags to keep")
		case t.NewestImages < 0:
			d.bad(k.at+"newestimages", t.NewestImages, "a number of images to keep")
		case lacksUnit, d.given(k.at+"bytes") && t.Bytes == 0:
			d.bad(k.at+"bytes", t.Bytes, "a size with its unit, such as 200GiB")
		case r.OfTags():
			k.needs("tags", t.Tags)
		case r.Untagged == 0:
			d.missing(k.at+"newest", "; select the tags to keep with newest, newestimages, pushed, pulled or bytes, or set untagged to limit how long untagged manifests are kept")
		case len(t.Tags)+len(t.Except) > 0:
			d.missing(k.at+"newest", "; the rule names tags, so select the ones to keep with newest, newestimages, pushed, pulled or bytes")
		}
		k.checkRetentionEffects(t.Tags)
		k.checkEmptyKeys()
		k.exceptions(t.Tags, t.Except)
		rules.Retention = append(rules.Retention, r)
	}
	return rules
}

// NeedsHost reports whether this configuration must set http.host before it can use access rules.
// That is the case for a registry that serves plain HTTP and may be behind a proxy.
//
// With access rules, the authentication challenge tells clients the URL to which they send their
// passwords. Without http.host, the registry cannot know whether a proxy adds TLS. If it wrongly
// guessed http:// for that URL, clients would send their passwords unencrypted.
func NeedsHost(c *Config) bool {
	if c.HTTP.Host != "" || c.Auth.Token != nil || c.HTTP.TLS.Certificate != "" || c.HTTP.TLS.LetsEncrypt.CacheFile != "" {
		return false
	}
	host, _, err := net.SplitHostPort(c.HTTP.Addr)
	return c.HTTP.Net == "unix" || err == nil && host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// checkLocalUsers warns if the configuration has no auth section, but an access rule names a user
// who would need a password to log in. It warns only about the first such rule.
func (k *rulesChecker) checkLocalUsers(c *Config) {
	if c.Auth.Type() != "" {
		return
	}
	for i, t := range c.Policy.Access {
		for _, client := range slices.Concat(t.Pull, t.Push, t.Delete, t.Admin, t.Audit, t.Scan, t.Report) {
			if client != "anonymous" && client != "users" && !strings.Contains(client, ":") {
				k.warn(fmt.Sprintf("policy.access[%d]", i), client+" cannot log in without auth.htpasswd, only robots with tokens can")
				return
			}
		}
	}
}

const issuersKey = "auth.oidc"

func (d *decoder) checkIssuersHaveRules(c *Config) {
	if len(c.Auth.OIDC) > 0 && !d.has("policy.access") {
		d.refuse(issuersKey, "requires policy.access; without it, every login of an issuer has every permission")
	}
}

// access validates and converts policy.access. It returns nil if the key is missing, and callers
// then apply no access rules. If the key is present but empty, for example because its rules are
// commented out, the result denies all access.
func (k *rulesChecker) access(c *Config) *policy.Access {
	p := &c.Policy
	for _, name := range sortedKeys(p.Groups) {
		if err := policy.CheckGroup(name); err != nil {
			k.refuse("policy.groups."+name, err.Error())
		}
		for _, member := range p.Groups[name] {
			if group, ok := policy.LocalGroup(member); ok {
				k.refuse("policy.groups."+name, fmt.Sprintf("group %q cannot be a member: list its members", group))
			}
		}
	}
	k.checkIssuersHaveRules(c)
	if !k.has("policy.access") {
		if len(p.Robots) > 0 {
			k.refuse("policy.robots", "requires policy.access; without it, every user manages all tokens")
		}
		if p.Teams != nil {
			k.refuse(teamsKey, "requires policy.access; without it, every user has every permission")
		}
		return nil
	}
	if NeedsHost(c) {
		k.missing("http.host", "; policy.access needs the registry's public address; "+k.addition("http.host", exampleHost))
	}
	if u, err := url.Parse(c.HTTP.Host); err == nil && u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() && c.Auth.Token == nil {
		k.warn("http.host", "without https, clients send their passwords unencrypted")
	}
	k.checkLocalUsers(c)
	for _, name := range sortedKeys(p.Groups) {
		k.checkClients("policy.groups."+name, p.Groups[name])
	}
	access := &policy.Access{Groups: p.Groups, Accounts: k.accounts(c)}
	for _, issuer := range c.Auth.OIDC {
		if issuer.SignIn {
			access.SignInIssuers = append(access.SignInIssuers, issuer.Name)
		}
		if !issuer.CountsAsUsers() {
			access.GuestIssuers = append(access.GuestIssuers, issuer.Name)
		}
	}
	for i, t := range p.Access {
		k.rule("access", i, t.Name, t.Repositories)
		clients := map[string][]string{"pull": t.Pull, "push": t.Push, "delete": t.Delete, "admin": t.Admin, "audit": t.Audit, "scan": t.Scan, "report": t.Report}
		switch needsRepositories := len(t.Pull)+len(t.Push)+len(t.Delete)+len(t.Scan)+len(t.Report) > 0; {
		case needsRepositories:
			k.needs("repositories", t.Repositories)
		case len(t.Admin)+len(t.Audit) == 0:
			k.missing(k.at+"pull", "; grant at least one permission, as in pull: [alice, group:leads]")
		}
		isNarrow := len(t.Repositories) > 0 && !slices.Contains(t.Repositories, "**")
		for _, key := range sortedKeys(clients) {
			if isNarrow && policy.Action(key).IsGlobal() && len(clients[key]) > 0 {
				k.refuse(k.at+key, "applies to the whole registry, not only to this rule's repositories; move it to a rule without repositories")
			}
			k.checkClients(k.at+key, clients[key])
			k.checkGroups(k.at+key, clients[key])
		}
		k.noEffect(!c.Storage.Delete.Enabled, "without storage.delete.enabled", k.at, "delete")
		rule := policy.AccessRule{
			Name: t.Name, Repositories: t.Repositories, UserFrom: t.UserFrom,
			Pull: t.Pull, Push: t.Push, Delete: t.Delete, Admin: t.Admin, Audit: t.Audit, Scan: t.Scan, Report: t.Report,
		}
		if rule.UserFrom == "" {
			k.checkUserPatterns(t.Repositories, clients)
		} else {
			k.checkUserFrom(&rule)
		}
		k.checkSharedHomes(&rule, access.Rules)
		for _, key := range []string{"admin", "audit", "scan", "report"} {
			if slices.Contains(clients[key], "anonymous") {
				k.bad(k.at+key, "anonymous", "users who log in")
			}
		}
		access.Rules = append(access.Rules, rule)
	}
	access.Robots = k.robots(p)
	k.addTeams(access)
	access.IndexGroups()
	k.checkOverridingRules(access)
	return access
}

// checkGroups refuses entries such as group:leads if policy.groups does not define the group.
func (k *rulesChecker) checkGroups(key string, clients []string) {
	for _, client := range clients {
		if group, ok := policy.LocalGroup(client); ok && !k.has("policy.groups."+group) {
			k.refuse(key, fmt.Sprintf("group %q is not in policy.groups%s", group, k.didYouMean(group, k.clients.groups)))
		}
	}
}

// rulesChecker validates the rules of the policy section. Its error messages name the rule that is
// being checked.
type rulesChecker struct {
	*decoder
	config  *Config
	names   map[string]bool
	clients *clients
	at      string // key prefix of the current rule, such as "policy.quotas[0]."
}

func (k *rulesChecker) rule(section string, i int, name string, repositories []string) {
	k.at = fmt.Sprintf("policy.%s[%d].", section, i)
	switch {
	case name == "":
		k.missing(k.at+"name", "; it appears in error messages and the log")
	case k.names[section+"."+name]:
		k.bad(k.at+"name", name, "a name that no other rule in policy."+section+" has")
	}
	k.names[section+"."+name] = true
	report := k.tolerate
	if section == "pull" && k.config.Policy.Pull[i].Mode == "enforce" {
		report = k.refuse // The images that the pattern was meant for would pass unchecked.
	}
	for j, pattern := range repositories {
		if right := k.fullPattern(pattern); right != pattern {
			k.item = k.lineOf(k.at+"repositories", j, len(repositories))
			report(k.at+"repositories", fmt.Sprintf("bad value %q: no repository here has this name; write %s", pattern, right))
		}
	}
	k.item = 0
}

// fullPattern suggests a correction for a repository pattern, or returns the pattern unchanged. It
// corrects two common mistakes:
//
//   - The pattern begins with this registry's host name, which is not part of repository names.
//   - The pattern names an official image of a mirrored Docker Hub without library/, such as alpine
//     for library/alpine.
func (k *rulesChecker) fullPattern(pattern string) string {
	host, rest, _ := strings.Cut(pattern, "/")
	if right := k.withoutHost(pattern); right != pattern {
		return right
	}
	official := func(name string) bool {
		return name != "" && !strings.ContainsAny(name, "/{") && !strings.Contains(name, "**")
	}
	if isDockerHub(k.config.Proxy.RemoteURL) && official(pattern) {
		return "library/" + pattern
	}
	for _, r := range k.config.Mirror.Registries {
		if r.Name == host && isDockerHub(r.Address()) && official(rest) {
			return host + "/library/" + rest
		}
	}
	return pattern
}

// withoutHost removes the registry's own host name from the beginning of a repository name.
func (k *rulesChecker) withoutHost(name string) string {
	host, rest, _ := strings.Cut(name, "/")
	u, err := url.Parse(k.config.HTTP.Host)
	if err != nil || rest == "" || host != u.Hostname() || slices.ContainsFunc(k.config.Mirror.Registries, func(r MirroredRegistry) bool { return r.Name == host }) {
		return name
	}
	return rest
}

func isDockerHub(address string) bool {
	u, err := url.Parse(address)
	return err == nil && (u.Hostname() == "docker.io" || strings.HasSuffix(u.Hostname(), ".docker.io"))
}

func (k *rulesChecker) needs(key string, patterns []string) {
	if len(patterns) > 0 {
		return
	}
	example := `[library/*, "team/**"]`
	if key == "tags" {
		example = `["v*", latest]`
	}
	k.missing(k.at+key, "; give patterns, such as "+example)
}

// exceptions warns about two mistakes in a rule's "except" list:
//
//   - The list excludes every tag that the rule selects.
//   - The list names a tag that the rule does not select anyway, which suggests a typo.
func (k *rulesChecker) exceptions(tags, except []string) {
	remains := func(pattern string) bool {
		return !slices.Contains(except, pattern) && (strings.ContainsAny(pattern, patternMarks) || !policy.Patterns(except).Match(pattern))
	}
	if len(tags) > 0 && (slices.Contains(except, "*") || slices.Contains(except, "**") || !slices.ContainsFunc(tags, remains)) {
		k.warn(k.at+"except", "covers all of the rule's tags, so the rule cannot match any tag")
	}
	for _, tag := range except {
		if !strings.ContainsAny(tag, patternMarks) && !policy.Patterns(tags).Match(tag) {
			k.warn(k.at+"except", tag+" has no effect, since tags does not match it")
			return
		}
	}
}

func (k *rulesChecker) age(key string, given, minimum time.Duration) time.Duration {
	if k.given(k.at+key) && given < minimum {
		k.bad(k.at+key, k.places[k.at+key].value, fmt.Sprintf("a time of at least %s, such as 30d or 720h", policy.Days(minimum)))
	}
	return given
}
