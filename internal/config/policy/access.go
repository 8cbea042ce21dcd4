package policy

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/bmatcuk/doublestar/v4"
)

// Action is what a rule permits.
type Action string

// These are the actions that rules can permit. Besides Pull, Push, and Delete, there are four:
//
//   - Scan permits storing the results of vulnerability scans.
//   - Report permits telling the registry which images are running, so that it keeps them.
//   - Admin applies to the registry as a whole, and permits neither pulls nor pushes.
//   - Audit also applies to the whole registry. It permits reading the audit trail, and the lists
//     of people and tokens.
//
// Push, Scan, and Report each imply Pull, and Admin implies Audit.
const (
	Pull   Action = "pull"
	Push   Action = "push"
	Delete Action = "delete"
	Admin  Action = "admin"
	Scan   Action = "scan"
	Report Action = "report"
	Audit  Action = "audit"
)

// IsGlobal reports whether the action applies to the whole registry rather than to a repository.
func (a Action) IsGlobal() bool { return a == Admin || a == Audit }

// Includes reports whether the permission for action a implies the permission for action b.
func (a Action) Includes(b Action) bool {
	switch a {
	case Push, Scan, Report:
		return b == a || b == Pull
	case Admin:
		return b == a || b == Audit
	}
	return b == a
}

// User identifies a client, such as a person or a robot, whose permissions are checked. The zero
// value is an anonymous client.
type User struct {
	// Name is "alice" for a local user, "robot:shop-ci" for a robot, and "keycloak:ann" for a user
	// of the issuer "keycloak". A local name has no colon.
	Name string
	// Groups lists the user's groups at the OIDC issuer, such as "keycloak:staff", or the stored
	// groups of an account, whose names have no colon.
	Groups []string
	// Delegated is true if the client's robot token was created by a manager (see
	// RobotRule.Managers), or belongs to a team. Such a client never gets the rights that only
	// administrators may grant: Admin, Audit, Scan, and exemptions from pull rules.
	Delegated bool
	// Account distinguishes an account from other users that have had its name. It is "" unless the
	// user is an account.
	Account string
	// TeamSource provides the teams in which the user may have a role. If it is nil, only the rules
	// apply.
	TeamSource TeamSource
}

// Access holds the access rules. Everything that no rule permits is denied, so an empty or nil
// *Access denies all requests.
type Access struct {
	Rules []AccessRule
	// Groups maps local groups to their members. Members have the same syntax as in
	// AccessRule.Pull, but cannot be local groups themselves.
	Groups map[string][]string
	Robots []RobotRule
	// Accounts is nil unless accounts can log in.
	Accounts *Accounts
	// SignInIssuers names the issuers with browser sign-in. See IsMachine for the others.
	SignInIssuers []string
	// GuestIssuers names the issuers whose logins the entry "users" does not include.
	GuestIssuers []string
	// TeamPrefix is the parent of the namespaces of teams, or "" if teams are off.
	TeamPrefix string
	// TeamNamespaces holds the offered namespaces by their last component, which is the name of
	// their team. Each replaces that team's namespace below TeamPrefix.
	TeamNamespaces map[string]string
	Private        Private

	indexed map[string]members // see IndexGroups
}

// AccessRule permits actions in repositories. For each action, it lists the clients that may
// perform the action. An entry of such a list has one of these forms:
//
//	anonymous             everybody, but see Private
//	users                 everybody with a login, within the limits of UsersIncludes
//	alice, ci-*           local users
//	robot:shop-*          robots
//	keycloak:ann          a user of the OIDC issuer "keycloak"
//	group:leads           a local group
//	group:keycloak:staff  a group of the OIDC issuer "keycloak"
//
// A wildcard never matches a prefix such as "robot:" or "keycloak:". The entry * therefore matches
// only local users.
type AccessRule struct {
	Name string
	// Repositories are patterns for the repositories that the rule applies to. The path component
	// {user} in a pattern stands for the user's name.
	Repositories Patterns
	// UserFrom is the OIDC issuer for whose users {user} stands, without the issuer's prefix. If it
	// is empty, {user} stands for local users.
	UserFrom           string
	Pull, Push, Delete []string
	Scan, Report       []string
	Admin, Audit       []string // for the entire registry, regardless of Repositories
}

const (
	anonymous   = "anonymous"
	users       = "users"
	groupPrefix = "group:"
	robotPrefix = "robot:"
)

// Permits returns the names of the rules that permit an action, and the role in a team that does.
// The result is empty if the action is denied. For Admin and Audit, the repository is ignored.
func (a *Access) Permits(u User, repository string, action Action) (rules []string) {
	if a == nil {
		return nil
	}
	for i := range a.Rules {
		if r := &a.Rules[i]; a.permits(r, u, repository, action) {
			rules = append(rules, r.Name)
		}
	}
	if reason, ok := a.teamAllows(u, repository, action); ok {
		rules = append(rules, reason)
	}
	return rules
}

// Allows reports whether the user may perform an action in a repository. If so, it also returns the
// name of the first rule that permits the action, or else the role in a team.
func (a *Access) Allows(u User, repository string, action Action) (rule string, ok bool) {
	if a == nil {
		return "", false
	}
	for i := range a.Rules {
		if r := &a.Rules[i]; a.permits(r, u, repository, action) {
			return r.Name, true
		}
	}
	return a.teamAllows(u, repository, action)
}

// HasReaders reports whether any rule grants Pull or Push in a repository. It counts a home or a
// team's namespace as readable, because its owner may be added later.
func (a *Access) HasReaders(repository string) bool {
	if _, ok := a.TeamName(repository); ok {
		return true
	}
	matches := func(pattern string) bool {
		return doublestar.MatchUnvalidated(strings.ReplaceAll(pattern, userInPath, "*"), repository)
	}
	return a != nil && slices.ContainsFunc(a.Rules, func(r AccessRule) bool {
		return len(r.Pull)+len(r.Push) > 0 && slices.ContainsFunc(r.Repositories, matches)
	})
}

// HasScanners reports whether any rule permits the action Scan.
func (a *Access) HasScanners() bool {
	return a != nil && slices.ContainsFunc(a.Rules, func(r AccessRule) bool { return len(r.Scan) > 0 })
}

// OnlyScans reports whether the permission Scan is the only reason why the user may pull from a
// repository.
func (a *Access) OnlyScans(u User, repository string) bool {
	_, mayScan := a.Allows(u, repository, Scan)
	_, isMember := a.teamAllows(u, repository, Pull)
	return mayScan && !isMember && !slices.ContainsFunc(a.Rules, func(r AccessRule) bool {
		r.Scan = nil
		return a.permits(&r, u, repository, Pull)
	})
}

// Clients returns every user and group that the rule names, for any action.
func (r *AccessRule) Clients() []string {
	return slices.Concat(r.Pull, r.Push, r.Delete, r.Admin, r.Audit, r.Scan, r.Report)
}

// HasAuditors reports whether any rule permits the action Audit other than through Admin.
func (a *Access) HasAuditors() bool {
	return a != nil && slices.ContainsFunc(a.Rules, func(r AccessRule) bool { return len(r.Audit) > 0 })
}

// HasReporters reports whether any rule permits the action Report.
func (a *Access) HasReporters() bool {
	return a != nil && slices.ContainsFunc(a.Rules, func(r AccessRule) bool { return len(r.Report) > 0 })
}

func (a *Access) permits(r *AccessRule, u User, repository string, action Action) bool {
	// The repository is tested first, because it rules out most rules cheaply.
	return (action.IsGlobal() || r.covers(repository, u.Name)) && a.grants(a.ruleIn(repository, r), u, action)
}

// grants reports whether a rule lists the user for an action.
func (a *Access) grants(r *AccessRule, u User, action Action) bool {
	if IsTeamRobot(u.Name) { // Builds must reach base images and the cache.
		return action == Pull && a.grants(r, anyLogin, Pull)
	}
	if action == Pull && a.pullsAsMachine(u.Name) && a.names(slices.Concat(r.Pull, r.Push, r.Scan, r.Report), anyLogin) {
		return true
	}
	switch action {
	case Admin: // Anonymous clients are never admins, even through a group.
		return u.Name != "" && !u.Delegated && a.names(r.Admin, u)
	case Audit:
		return u.Name != "" && !u.Delegated && (a.names(r.Audit, u) || a.names(r.Admin, u))
	case Pull:
		return a.names(r.Pull, u) || a.names(r.Push, u) || a.grants(r, u, Scan) || a.grants(r, u, Report)
	case Report:
		// Anonymous clients may never report running images, because each reported list must have a
		// named user as its owner.
		return u.Name != "" && a.names(r.Report, u)
	case Scan: // Anonymous clients never write scan results, even through a group.
		return u.Name != "" && !u.Delegated && a.names(r.Scan, u)
	case Push:
		return a.names(r.Push, u)
	case Delete:
		return a.names(r.Delete, u)
	}
	return false
}

// covers reports whether the rule applies to a repository.
func (r *AccessRule) covers(repository, user string) bool {
	return slices.ContainsFunc(r.Repositories, func(pattern string) bool {
		if prefixDiffers(pattern, repository) {
			return false
		}
		if IsHome(pattern) {
			name, ok := r.HomeName(user)
			if !ok {
				return false
			}
			pattern = strings.ReplaceAll(pattern, userInPath, name)
		}
		ok, err := doublestar.Match(pattern, repository)
		return ok && err == nil
	})
}

// names reports whether one of the entries in a rule's list matches the user. None matches a
// team's robot, because any lead can create one with a name of their choice.
func (a *Access) names(list []string, u User) bool {
	return !IsTeamRobot(u.Name) && slices.ContainsFunc(list, func(entry string) bool {
		if group, ok := LocalGroup(entry); ok {
			isAssigned := slices.Contains(u.Groups, group) && a.IsAssignable(group)
			return isAssigned || a.includes(a.membersOf(group), u)
		}
		return a.matches(entry, u)
	})
}

// LocalGroup returns the group's name if an entry of an access rule names a group from
// policy.groups, as "group:leads" does. It returns false for other entries, including the groups of
// OIDC issuers.
func LocalGroup(entry string) (name string, ok bool) {
	name, ok = strings.CutPrefix(entry, groupPrefix)
	return name, ok && !strings.Contains(name, ":")
}

// Named reports whether an entry of an access rule, such as "alice" or "robot:shop-*", matches the
// user. An entry that names a local group never matches, because Named does not look up the members
// of such groups.
func Named(entry string, u User) bool {
	switch {
	case entry == anonymous:
		return true
	case u.Name == "":
		return false
	case entry == users:
		return true
	}
	if group, ok := strings.CutPrefix(entry, groupPrefix); ok {
		return strings.Contains(group, ":") && slices.ContainsFunc(u.Groups, func(name string) bool { return matchesName(group, name) })
	}
	return matchesName(entry, u.Name)
}

// matchesName matches the name of a user or a group against a glob pattern. If the name has a
// prefix, such as "keycloak:" or "robot:", the pattern must have exactly the same prefix, and
// wildcards apply only to the rest.
func matchesName(pattern, name string) bool {
	patternIssuer, patternRest, patternHasIssuer := strings.Cut(pattern, ":")
	nameIssuer, nameRest, nameHasIssuer := strings.Cut(name, ":")
	if patternHasIssuer != nameHasIssuer {
		return false
	}
	if patternHasIssuer {
		if patternIssuer != nameIssuer {
			return false
		}
		pattern, name = patternRest, nameRest
	}
	ok, err := doublestar.Match(pattern, name)
	return ok && err == nil
}

// CheckAccessRepositories returns an error if a repository pattern of an access rule cannot match
// any repository.
func CheckAccessRepositories(pattern string) error {
	for part := range strings.SplitSeq(pattern, "/") {
		if part != userInPath && strings.Contains(part, userInPath) {
			return errors.New("{user} must be a whole component of a name, as in home/{user}/**")
		}
	}
	return CheckRepositories(strings.ReplaceAll(pattern, userInPath, "user"))
}

var escaped = regexp.MustCompile(`\\.`)

// ParseClient normalizes and validates an entry of AccessRule.Pull or one of the other client
// lists.
//
// Entries are glob patterns, in which a backslash escapes the next character. However, Active
// Directory names such as ACME\ann contain a literal backslash. ParseClient therefore doubles each
// backslash that is not followed by a glob metacharacter.
func ParseClient(entry string) (string, error) {
	entry = escaped.ReplaceAllStringFunc(Unspaced(entry), func(pair string) string {
		if strings.Contains(`\*?[]{},!^-`, pair[1:]) {
			return pair
		}
		return `\` + pair
	})
	return entry, CheckClients(entry)
}

// Excludes reports whether an entry looks like an exclusion ("!name"), which rules do not support.
func Excludes(entry string) bool { return strings.HasPrefix(entry, "!") }

// CheckClients validates an entry of AccessRule.Pull or one of the other client lists.
func CheckClients(entry string) error {
	if entry == anonymous || entry == users {
		return nil
	}
	name, isGroup := strings.CutPrefix(entry, groupPrefix)
	if err := checkPattern(name); err != nil {
		return err
	}
	issuerName, rest, hasIssuer := strings.Cut(name, ":")
	switch {
	case hasIssuer && strings.ContainsAny(issuerName, globCharacters):
		return fmt.Errorf("%s: wildcards are only allowed after the colon, not in the issuer", issuerName)
	case isGroup && !hasIssuer:
		return CheckGroup(name)
	case !hasIssuer && strings.Contains(name, ",") && !strings.Contains(name, "{"):
		return errors.New("this entry is read as a single name; write several names as a list, such as [alice, bob]")
	case Excludes(entry):
		return Doubt("exclusions are not supported; list the permitted users, in a group if there are many")
	case strings.ContainsFunc(entry, unicode.IsControl):
		return Doubt(`no name has this character; between "double quotes", write \\ for a backslash`)
	case strings.Contains(entry, `\*`) || strings.Contains(entry, `\?`):
		return Doubt(`no name has a star or a question mark; write \\ for a backslash before a pattern`)
	case hasIssuer:
		return checkDoubleStar(entry[:len(entry)-len(rest)], rest)
	}
	return CheckDoubleStar(name)
}

// CheckGroup checks the name of a local group.
func CheckGroup(name string) error {
	if name == "" || strings.ContainsAny(name, `*?[]{}\:, `) {
		return errors.New("the name of a local group cannot be empty or contain patterns, spaces, or colons")
	}
	return nil
}

// issuer matches a valid name for an OIDC issuer, such as "keycloak".
var issuer = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,31}$`)

// CheckIssuer returns an error if a name is not valid for an OIDC issuer. Access rules use the name
// as a prefix, as in "keycloak:ann", so it must not be a word that already has a meaning in these
// rules, such as "robot" or "group".
func CheckIssuer(name string) error {
	switch {
	case !issuer.MatchString(name):
		return errors.New("the name of an issuer consists of at most 32 lower-case letters, digits, and hyphens")
	case name+":" == groupPrefix || name+":" == robotPrefix || name == anonymous || name == users:
		return fmt.Errorf("%s is a reserved word in access rules; choose another name", name)
	}
	return nil
}
