package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// clients describes the users and groups that can log in under a configuration. The configuration
// check uses it to find entries in access rules that match no client.
type clients struct {
	issuers  map[string]bool // for each OIDC issuer's name, whether its users have groups
	groups   []string        // the names in policy.groups
	local    []string        // users of auth.htpasswd
	file     string          // the htpasswd file
	foreign  bool            // auth.token is set, so only an external server knows the users
	accounts bool            // auth.accounts is set, so the storage can hold more users
	// notAnIssuer follows an unknown issuer's name in a message.
	notAnIssuer string
}

func newClients(c *Config) *clients {
	k := &clients{issuers: make(map[string]bool), groups: sortedKeys(c.Policy.Groups), foreign: c.Auth.Token != nil, accounts: c.Auth.Accounts != nil}
	k.notAnIssuer = "is not an issuer in auth.oidc"
	for _, o := range c.Auth.OIDC {
		k.issuers[o.Name] = k.issuers[o.Name] || o.Groups != ""
	}
	if h := c.Auth.HTPasswd; h != nil {
		k.file = h.Path
		users, _, _ := credentials.ReadPasswords(h.Path) // ignore the error, which the registry reports elsewhere
		k.local = sortedKeys(users)
	}
	return k
}

// everybody matches names that operators wrongly write in access rules to mean all clients, such as
// "everyone". The configuration check then suggests the keywords "anonymous" and "users". These
// keywords are in the expression too, to catch spellings such as "Anonymous".
var everybody = regexp.MustCompile(`(?i)^(anonymous|users|everyone|everybody|anyone|anybody|all|public|world|authenticated|logged-?in)$`)

var robotName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/-]{0,99}$`)

// whyUnmatched explains why an entry of an access rule matches no user or group that can log in. It
// returns "" if it finds no mistake. Its second result is true if the entry could match later
// without a change to the configuration, for example after a user is added to the htpasswd file.
func (k *clients) whyUnmatched(entry string) (why string, mayChange bool) {
	name, isGroup := strings.CutPrefix(entry, "group:")
	prefix, rest, hasPrefix := strings.Cut(name, ":")
	hasGroups, isIssuer := k.issuers[prefix]
	switch {
	case entry == "anonymous" || entry == "users" || isGroup && !hasPrefix || policy.Excludes(entry):
		return "", false // Other checks report mistakes in such entries.
	case isGroup && prefix == "robot":
		return "robots have no groups; name them, as in robot:shop-*", false
	case isGroup && isIssuer && !hasGroups:
		return fmt.Sprintf("the issuer %s has no key groups in auth.oidc, so its users have no groups", prefix), false
	case hasPrefix && rest == "" && (isIssuer || prefix == "robot"):
		return "a name is missing after the colon; * stands for all", false
	case policy.IsTeamRobot(entry) && !strings.ContainsAny(rest, patternMarks):
		return teamRobotAdvice, false
	case prefix == "robot" && hasPrefix && !strings.ContainsAny(rest, patternMarks) && !robotName.MatchString(rest):
		return "names of robots have only letters, digits, and . _ - /", false
	case isIssuer || prefix == "robot" && hasPrefix:
		return "", false
	case hasPrefix && (prefix == "user" || prefix == "local"):
		return "users of auth.htpasswd have no prefix; write " + rest, false
	case hasPrefix:
		return prefix + " " + k.notAnIssuer + suggest.DidYouMean(prefix, append(sortedKeys(k.issuers), "robot")), false
	}
	onlyIssuers := k.file == "" && len(k.issuers) > 0
	switch {
	case k.foreign || slices.ContainsFunc(k.local, func(user string) bool { return policy.Named(entry, policy.User{Name: user}) }):
		return "", false
	case everybody.MatchString(entry) || entry == "*" && onlyIssuers:
		return "no user has this name: anonymous stands for everybody, and users for all with a login", false
	case slices.Contains(k.groups, entry):
		return fmt.Sprintf("no user has this name; write group:%s for the group", entry), false
	case onlyIssuers:
		issuer := sortedKeys(k.issuers)[0]
		return fmt.Sprintf("there are no users without an issuer; write %s:%s for one of %[1]s", issuer, entry), false
	case len(k.local) > 0 && !k.accounts:
		why = fmt.Sprintf("no user in %s has this name yet", k.file)
		if best, near := suggest.Nearest(entry, k.local); near {
			why += "; did you mean " + best + "?"
		}
		return why, true
	}
	return "", false
}

// checkClients checks a list of users and groups, from an access rule or from policy.groups. It
// reports each entry that matches no user or group that can log in.
func (k *rulesChecker) checkClients(key string, list []string) {
	if slices.ContainsFunc(list, policy.Excludes) && !slices.ContainsFunc(list, func(entry string) bool { return !policy.Excludes(entry) }) {
		return
	}
	// A list can name thousands of users who are not in the htpasswd file yet. Count them, and
	// report them all in a single warning.
	first, missing := "", 0
	for i, entry := range list {
		k.item = k.lineOf(key, i, len(list))
		why, mayChange := k.clients.whyUnmatched(entry)
		switch {
		case policy.Excludes(entry):
			// Refuse an exclusion, because ignoring it would permit what the rule was meant to
			// deny.
			k.refuse(key, fmt.Sprintf("bad value %q: exclusions are not supported; list the permitted users, in a group if there are many", entry))
		case why == "":
		case mayChange:
			missing++
			if missing == 1 {
				first = entry + ": " + why
			}
		default:
			k.tolerate(key, fmt.Sprintf("bad value %q: %s", entry, why))
		}
	}
	k.item = 0
	if missing > 1 {
		first += fmt.Sprintf(" (and %d others)", missing-1)
	}
	if missing > 0 {
		k.warn(key, first)
	}
}

// mayBeLocal reports whether an entry of an access rule can match a local user, which is a user of
// auth.htpasswd or auth.token. An entry with a colon cannot, because it names robots or OIDC users.
// The exception is a local group, such as group:leads, which can if one of its members can.
func (k *rulesChecker) mayBeLocal(entry string) bool {
	if group, ok := policy.LocalGroup(entry); ok {
		if k.clients.accounts && slices.Contains(k.config.Auth.Accounts.Groups, group) {
			return true
		}
		return slices.ContainsFunc(k.config.Policy.Groups[group], func(member string) bool { return !strings.Contains(member, ":") && k.mayBeLocal(member) })
	}
	return !strings.Contains(entry, ":") && (k.clients.file != "" || k.clients.foreign)
}

// checkUserPatterns warns if an access rule without userfrom uses {user} for clients that cannot
// use it. There, {user} works only for users of auth.htpasswd or auth.token, called local users.
//
// It warns in two cases:
//
//   - The rule names no local user.
//   - The rule names a robot or an OIDC user, but all of its repository patterns contain {user}.
func (k *rulesChecker) checkUserPatterns(repositories []string, clients map[string][]string) {
	const why = "{user} matches only users of auth.htpasswd or auth.token"
	if !slices.ContainsFunc(repositories, policy.IsHome) {
		return
	}
	var entries []string
	for _, key := range sortedKeys(clients) {
		if !policy.Action(key).IsGlobal() {
			entries = append(entries, clients[key]...)
		}
	}
	foreign := slices.IndexFunc(entries, func(entry string) bool { return !k.mayBeLocal(entry) })
	switch {
	case !slices.ContainsFunc(entries, k.mayBeLocal):
		k.warn(k.at+"repositories", why+", and the rule names none; for the users of an issuer, set userfrom to its name")
	case foreign >= 0 && !slices.ContainsFunc(repositories, func(pattern string) bool { return !policy.IsHome(pattern) }):
		k.warn(k.at+"repositories", fmt.Sprintf("%s, so the rule gives nothing to %s", why, entries[foreign]))
	}
}
