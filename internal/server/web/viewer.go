package web

import (
	"net/http"
	"slices"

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
	// ByToken is true if the viewer authenticated with a token. Such a viewer cannot create tokens,
	// because a new token could have more permissions or last longer than the viewer's token.
	ByToken bool
	// MayRevoke is true if the viewer may revoke tokens while authenticated with a token (ByToken).
	// This requires Admin. In a registry without access rules, every account is an administrator,
	// so there it also requires that the viewer is not a robot.
	MayRevoke bool
	// Users is true if the registry has authentication.
	Users bool
	// May reports whether the viewer may perform an action, such as Pull or Push, in a repository.
	May func(action, repository string) bool
	// MaySomewhere returns false if May is false in every repository. It may be nil.
	MaySomewhere func(action string) bool
	// Admin is true if the viewer has the admin permission, which is needed to see nodes, disks,
	// and the total space, for example.
	Admin bool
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
	// ReadOnly is true if the configuration forbids every change. A registry that is read-only for
	// another reason still lets users withdraw exceptions.
	ReadOnly bool
	// DeletionDisabled is true if the configuration lets nobody delete or restore images.
	DeletionDisabled bool
	// Refused is the reason why the Authorization header was rejected, or "".
	Refused string
}

func (v *Viewer) mayPull(repository string) bool { return v.May(Pull, repository) }

// mayManage reports whether the viewer may see, create, and revoke the tokens of a user or robot.
func (v *Viewer) mayManage(owner string) bool {
	return v.Admin || owner == v.Name || slices.ContainsFunc(v.Manages, func(r policy.RobotRule) bool { return r.Covers(owner) })
}

func (v *Viewer) mayScan(repository string) bool { return v.May(Scan, repository) }

func (v *Viewer) mayReport(repository string) bool { return v.May(Report, repository) }

// mayDelete reports whether the viewer may delete images.
func (v *Viewer) mayDelete(repository string) bool {
	return v.Why == "" && v.May(Delete, repository)
}

// mayRestore reports whether the viewer may see and restore deleted images.
func (v *Viewer) mayRestore(repository string) bool {
	return v.Why == "" && v.May(Push, repository) && v.May(Delete, repository)
}

// Sessions authenticates viewers. The session cookie is valid only below /ui/.
type Sessions interface {
	// Viewer returns the user who has sent a request. If authentication fails, it returns an
	// anonymous viewer.
	Viewer(r *http.Request) *Viewer
	// Providers returns the OIDC issuers with which users can sign in.
	Providers(r *http.Request) []Provider
	// Login checks a name and a password, and sets the cookie. Its error is shown to the user.
	Login(w http.ResponseWriter, r *http.Request, name, password string) error
	// Logout ends the session and removes the cookie.
	Logout(w http.ResponseWriter, r *http.Request) error
}

// Provider is an OIDC issuer with the URL that starts a sign-in.
type Provider struct {
	Name string `json:"name"`
	URL  string `json:"url"`
}
