package access

import (
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// These are the actions for which a Viewer can have permission in a repository.
const (
	Pull   = "pull"
	Push   = "push"
	Delete = "delete"
	Scan   = "scan"
	Report = "report"
)

// Viewer is the user who requests a page.
type Viewer struct {
	Name string // "" for an anonymous viewer
	// Identity is the viewer's whole login, with the limits of its token, for WithIdentity.
	Identity Identity
	// Credential, Groups, and GroupsProblem are those of the viewer's Identity.
	Credential    string
	Groups        []string
	GroupsProblem string
	// User is the viewer as the rules and the teams see it, without the limits of a token.
	User policy.User
	// BySignIn is true if the viewer has signed in with an OIDC issuer in a browser.
	BySignIn bool
	// ByPassword is true if the viewer has given a password, and HasAccount if it is an account's.
	ByPassword, HasAccount bool
	// ByToken is true if the viewer authenticated with a token. Such a viewer cannot create tokens,
	// because a new token could have more permissions or last longer than the viewer's token.
	ByToken bool
	// MayRevoke is true if the viewer may revoke tokens while authenticated with a token (ByToken).
	// This requires Admin. In a registry without access rules, every account is an administrator,
	// so there it also requires that the viewer is not a robot.
	MayRevoke bool
	// Users is true if the registry has authentication.
	Users bool
	// NoRules is true if the registry has no policy.access, so that every user is an administrator.
	NoRules bool
	// May reports whether the viewer may perform an action, such as Pull or Push, in a repository.
	May func(action, repository string) bool
	// MaySomewhere returns false if May is false in every repository. It may be nil.
	MaySomewhere func(action string) bool
	// Admin is true if the viewer has the admin permission, which is needed to see nodes, disks,
	// and the total space, for example.
	Admin bool
	// Auditor is true if the viewer has the audit permission.
	Auditor bool
	// Maintains reports whether the viewer has pull and delete in a repository, even
	// while the registry refuses deletions. It may be nil.
	Maintains func(repository string) bool
	// Manages lists the rules in policy.robots that let the viewer manage the tokens of robots.
	Manages []policy.RobotRule
	// Approves reports whether the viewer may approve exceptions to a pull rule in a repository, or
	// in exceptions.AllRepositories. It may be nil.
	Approves func(rule *policy.PullRule, repository string) bool
	// Why is a sentence that explains why the pages are read-only, or "" if they are not.
	Why string
	// WhyNoRelease explains why no administrator can change environments, blocks, or delayed tags,
	// or is "". It differs from Why in a cache in proxy mode, which accepts these changes but no
	// pushes.
	WhyNoRelease string
	// MayUndeleteFromAfar is true if Why only says that the viewer is on another machine, and an
	// undelete is exempt from that.
	MayUndeleteFromAfar bool
	// ReadOnly is true if the configuration forbids every change. A registry that is read-only for
	// another reason still lets users withdraw exceptions.
	ReadOnly bool
	// DeletionDisabled is true if the configuration lets nobody delete or restore images.
	DeletionDisabled bool
	// Refused is the reason why the Authorization header was rejected, or "".
	Refused     string
	RefusedCode apicode.Code // default: apicode.Unauthorized
	// IsUnchecked is true if the viewer is anonymous only because of ErrSessionUnchecked.
	IsUnchecked bool
}

// MayPull reports whether the viewer may see a repository.
func (v *Viewer) MayPull(repository string) bool { return v.May(Pull, repository) }

// MayList reports whether the viewer may see a repository's name and size. Without logins, even a
// stranger is an administrator, but must not learn what a cache withholds.
func (v *Viewer) MayList(repository string) bool {
	return v.MayAdminister() || (v.Admin && v.Users) || v.MayPull(repository)
}

// MayAudit reports whether the viewer may read the audit trail, and the lists of people and tokens.
func (v *Viewer) MayAudit() bool { return v.Admin || v.Auditor }

// MaySeePullers reports whether the viewer may see who has pulled the images of a repository.
func (v *Viewer) MaySeePullers(repository string) bool {
	return v.Name != "" && (v.MayAudit() || (v.Maintains != nil && v.Maintains(repository)))
}

// MayManage reports whether the viewer may see, create, and revoke the tokens of a user or robot.
func (v *Viewer) MayManage(owner string) bool {
	if _, team, ok := policy.ParseTeamRobot(owner); ok {
		return v.Admin || v.MayManageTeam(v.User.Teams()[team])
	}
	return v.Admin || owner == v.Name || slices.ContainsFunc(v.Manages, func(r policy.RobotRule) bool { return r.Covers(owner) })
}

// MayManageAccounts reports whether the viewer is an administrator in person. A token or a CI job
// could otherwise give itself lasting access.
func (v *Viewer) MayManageAccounts() bool { return v.Admin && v.IsInPerson() }

// IsInPerson reports whether the viewer has a password or a sign-in, unlike a token or a CI job.
func (v *Viewer) IsInPerson() bool { return v.ByPassword || v.BySignIn }

// MayManageTeam reports whether the viewer is an administrator or the team's lead, in person.
func (v *Viewer) MayManageTeam(t *policy.Team) bool {
	return v.IsInPerson() && (v.Admin || v.roleIn(t) == policy.Lead)
}

// MaySeeTeam reports whether the viewer is an administrator, or a member in person.
func (v *Viewer) MaySeeTeam(t *policy.Team) bool {
	return v.Admin || (v.IsInPerson() && v.roleIn(t) != "")
}

// roleIn returns no role while the teams grant nothing, although they may still be readable.
func (v *Viewer) roleIn(t *policy.Team) policy.Role {
	if v.User.Teams() == nil && v.User.TeamsErr() != nil {
		return ""
	}
	return t.RoleOf(v.User)
}

// MayScan reports whether the viewer may store scan results.
func (v *Viewer) MayScan(repository string) bool { return v.May(Scan, repository) }

// MayReport reports whether the viewer may report running images.
func (v *Viewer) MayReport(repository string) bool { return v.May(Report, repository) }

// MayDelete reports whether the viewer may delete images.
func (v *Viewer) MayDelete(repository string) bool {
	return v.Why == "" && v.May(Delete, repository)
}

// MayRestore reports whether the viewer may see and restore deleted images.
func (v *Viewer) MayRestore(repository string) bool {
	return v.Why == "" && v.May(Push, repository) && v.May(Delete, repository)
}

// ForUndelete returns the viewer whose permissions apply to an undelete, and to the list of what it
// can restore.
func (v *Viewer) ForUndelete() *Viewer {
	exempt := *v
	if v.MayUndeleteFromAfar {
		exempt.Why = ""
	}
	return &exempt
}

// MayAdminister reports whether the viewer may change environments, blocks, and delayed tags.
func (v *Viewer) MayAdminister() bool { return v.Admin && v.WhyNoRelease == "" }

// IsVisitor reports whether the viewer is anonymous although the registry has logins.
func (v *Viewer) IsVisitor() bool { return v.Users && v.Name == "" }

// Mask hides the names of environments from a visitor, who must still be warned before deleting a
// running image.
func (v *Viewer) Mask(environments []string) []string {
	if v.IsVisitor() && len(environments) > 0 {
		return []string{english.Plural(len(environments), "environment", "")}
	}
	return environments
}

// MayApprove reports whether the viewer may approve an exception to a rule, which may be nil, in a
// repository or in exceptions.AllRepositories.
func (v *Viewer) MayApprove(rule *policy.PullRule, repository string) bool {
	return rule != nil && v.Approves != nil && v.Approves(rule, repository)
}

// MayFree reports whether the viewer may permanently remove the deleted images of a repository.
// This requires the same permissions as restoring them.
func (v *Viewer) MayFree(repository string) bool {
	return v.MayPull(repository) && v.MayRestore(repository)
}

// Provider describes an OpenID Connect issuer, with the URL that starts a sign-in.
type Provider struct {
	Name string `json:"name"`
	URL  string `json:"url"`
}
