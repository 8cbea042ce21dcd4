package web

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/signin"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// errTokenUnknown does not repeat the ID, because it may be the secret.
var errTokenUnknown = route.NotFound("There is no token with this ID, or you do not manage it.")

var errNothingToRotate = route.NotFound(errTokenUnknown.Message + ` To replace a revoked token, use "New token" on the page, or "token create".`)

// requireLogin refuses an anonymous viewer. purpose completes the sentence "Sign in to".
func (h *Handler) requireLogin(r *route.Request, purpose string) error {
	if h.opt.Tokens == nil || r.Viewer.Name == "" {
		return route.NewProblem(http.StatusForbidden, "Sign in to "+purpose+".")
	}
	return nil
}

func (h *Handler) createToken(r *route.Request, request ops.CreateTokenRequest) (*route.Reply[ops.NewToken], error) {
	if err := h.requireLogin(r, "create a token"); err != nil {
		return nil, err
	}
	page := "access"
	if _, team, ok := policy.ParseTeamRobot(request.For); ok && policy.CheckTeamName(team) == nil {
		page = tabOf(team, request.For)
	}
	owner, ownerErr := h.requestedOwner(r, request)
	return h.issueToken(r, tokenIssue{page: page, owner: owner}, func() (ops.NewToken, error) {
		if request.Actions != nil && len(request.Actions) == 0 {
			return ops.NewToken{}, route.ListField.Mismatch("actions")
		}
		if ownerErr != nil {
			return ops.NewToken{}, route.InField("robot", ownerErr)
		}
		request.For = owner
		if !r.WantsJSON() {
			request.Repositories = h.withinTeam(r, owner, request.Repositories)
		}
		request.Name = strings.TrimSpace(request.Name)
		return h.peopleOperator(r).CreateToken(r.Context(), request, h.authorizeToken(r))
	})
}

// withinTeam completes relative patterns, such as "app" or "app/**", for the token of a team's
// robot. It keeps a pattern that the robot may pull as it is written.
func (h *Handler) withinTeam(r *route.Request, owner string, patterns []string) []string {
	rules := h.accessRules()
	_, team, isOfTeam := policy.ParseTeamRobot(owner)
	if !isOfTeam || !rules.HasTeams() {
		return patterns
	}
	robot := policy.User{Name: owner, TeamSource: h.opt.Teams.Lookup(r.Context())}
	for i, pattern := range patterns {
		_, isPullable := rules.Allows(robot, pattern, policy.Pull)
		if !isPullable && isRelative(rules, pattern) {
			patterns[i] = rules.NamespaceOf(team) + "/" + pattern
		}
	}
	return patterns
}

// isRelative reports whether a pattern is valid, and begins neither with **, nor with a registry's
// host name, nor with a namespace of a team or of an access rule.
func isRelative(rules *policy.Access, pattern string) bool {
	if policy.CheckRepositories(pattern) != nil || strings.HasPrefix(pattern, "**") {
		return false
	}
	first, _, hasSlash := strings.Cut(pattern, "/")
	if !hasSlash {
		return true
	}
	_, isOfTeam := rules.TeamName(pattern)
	isOfRule := slices.ContainsFunc(rules.Rules, func(rule policy.AccessRule) bool {
		return slices.ContainsFunc(rule.Repositories, func(other string) bool { return strings.HasPrefix(other, first+"/") })
	})
	return !isOfTeam && !isOfRule && !strings.Contains(first, ".")
}

func (h *Handler) rotateToken(r *route.Request, request ops.TokenRequest) (*route.Reply[ops.NewToken], error) {
	if err := h.requireLogin(r, "rotate a token"); err != nil {
		return nil, err
	}
	return h.issueToken(r, tokenIssue{page: "access", replaced: request.ID}, func() (ops.NewToken, error) {
		list, err := h.tokensOf(r.Context(), r.Viewer.MayManage)
		i := slices.IndexFunc(list, func(t ops.Token) bool { return t.ID == request.ID })
		if i < 0 {
			return ops.NewToken{}, cmp.Or(err, error(errNothingToRotate))
		}
		if err := h.checkOwner(r, list[i].For); err != nil {
			return ops.NewToken{}, err
		}
		return h.peopleOperator(r).RotateToken(r.Context(), request, h.authorizeToken(r))
	})
}

// tokenIssue describes the creation or rotation of a token.
type tokenIssue struct {
	page     string // where a browser offers the operation
	owner    string // as the viewer has requested it; "" for a rotation
	replaced string // the ID of the new token's predecessor, or ""
}

// issueToken responds with the result of create, unless the viewer has only a token, and audits
// each refusal.
func (h *Handler) issueToken(r *route.Request, issue tokenIssue, create func() (ops.NewToken, error)) (*route.Reply[ops.NewToken], error) {
	// A refused request can name anything, so limit its length.
	refusal := access.Record{Action: access.ActionTokenCreate, For: fmt.Sprintf("%.200s", issue.owner)}
	if r.Viewer.ByToken {
		return nil, h.denyInPerson(r, refusal, "A token cannot create other tokens.", issue.page)
	}
	created, err := create()
	switch {
	case errors.Is(err, tokens.ErrInvalid), errors.Is(err, tokens.ErrTokenUnknown), errors.As(err, new(people.LifetimeError)):
		return nil, invalidField(r, tokenField(err), err)
	case err != nil:
		h.denied(r, refusal, err)
		return nil, err
	}
	reply := &route.Reply[ops.NewToken]{Result: created, Status: http.StatusCreated}
	if !r.SentJSON() {
		reply.Page, err = h.showToken(r, ShownToken{created, issue.replaced})
	}
	return reply, err
}

// tokenField returns the form field that has caused an invalid token, or "".
func tokenField(err error) string {
	switch {
	case errors.Is(err, tokens.ErrInvalidOwner):
		return "robot"
	case errors.Is(err, tokens.ErrInvalidName):
		return "name"
	case errors.Is(err, tokens.ErrInvalidRepositories):
		return "repositories"
	case errors.Is(err, tokens.ErrInvalidActions):
		return "actions"
	case errors.Is(err, tokens.ErrInvalidLifetime), errors.As(err, new(people.LifetimeError)):
		return "days"
	}
	return ""
}

// ShownToken is the view of the template "new token".
type ShownToken struct {
	ops.NewToken
	Replaced string // the ID of the token's predecessor after a rotation, or ""
}

// showToken returns the page that shows a new secret: the Robots tab for a team's robot, and
// otherwise the Tokens page.
func (h *Handler) showToken(r *route.Request, t ShownToken) (*route.Page, error) {
	if _, team, ok := policy.ParseTeamRobot(t.For); ok && !r.WantsJSON() {
		r.SetPathValue("name", team)
		r.SetPathValue("tab", "robots")
		if page, err := h.teamMembers(r); err == nil {
			page.View.(*TeamMembers).Created = t
			page.Path = tabOf(team, t.For)
			return page, nil
		}
	}
	page, err := h.accessPage(r, &Access{Secret: t.Secret, For: t.For, Created: t})
	if err != nil {
		return nil, err
	}
	page.Path = "access"
	return page, nil
}

// requestedOwner returns the owner of a new token: the viewer, or a robot that the viewer manages.
// It also returns an owner that it refuses.
func (h *Handler) requestedOwner(r *route.Request, request ops.CreateTokenRequest) (string, error) {
	owner := cmp.Or(request.For, r.Viewer.Name)
	robot := strings.TrimSpace(request.Robot)
	if robot != "" {
		owner = "robot:" + strings.TrimPrefix(robot, "robot:")
	}
	switch {
	case robot != "" && request.For != "":
		return "", route.BadRequest(`The parameters "for" and "robot" cannot be combined.`)
	case owner == "robot:":
		return "", route.BadRequest("The name of the robot is missing after the colon.")
	}
	return owner, h.checkOwner(r, owner)
}

// isLocalName reports whether a user name could come from the htpasswd file, that is, whether it
// has no colon. Only such local users can create personal tokens on the access page. The names of
// OIDC users have a colon, and these users get a token by signing in instead.
func isLocalName(name string) bool { return !strings.Contains(name, ":") }

// checkOwner returns an error unless the viewer may create tokens for an owner.
func (h *Handler) checkOwner(r *route.Request, owner string) error {
	switch {
	case owner == r.Viewer.Name && !isLocalName(owner):
		return route.BadRequest("You get a token of your own when you sign in at %s", h.opt.PublicURL(r.Request).JoinPath(signin.Path))
	case owner != r.Viewer.Name && !strings.HasPrefix(owner, "robot:"):
		return route.NewProblem(http.StatusForbidden, "A token for another user can be created only on the server. For a robot, write robot:NAME.")
	case owner != r.Viewer.Name && r.Viewer.NoRules:
		const message = "Without policy.access, a robot's token can be created or rotated only on the server, because it would outlive your login. " +
			"Run the command there, or add policy.access with an administrator."
		return route.NewProblem(http.StatusForbidden, message)
	case policy.IsTeamRobot(owner) && !r.Viewer.MayManage(owner):
		return errNotLead
	case !r.Viewer.MayManage(owner):
		return route.NewProblem(http.StatusForbidden, "Creating a token for this robot requires the admin permission, or a rule in policy.robots that makes you its manager.")
	}
	return nil
}

// authorizeToken makes the viewer the creator of a token whose owner has passed checkOwner.
func (h *Handler) authorizeToken(r *route.Request) people.Authorize {
	return func(t *tokens.Request) error {
		t.By = r.Viewer.Name
		switch _, team, isOfTeam := policy.ParseTeamRobot(t.For); {
		case isOfTeam:
			// Bypass the cache, so that a lead who has just been removed cannot keep access.
			current, err := h.opt.Teams.Read(r.Context())
			if err == nil && !r.Viewer.MayManageTeam(current.Teams()[team]) {
				return errNotLead
			}
			return err
		case tokens.IsRobot(t.For):
			return h.authorizeRobotToken(r.Viewer, t)
		case !isLocalName(t.For):
			return route.InField("robot", route.BadRequest("Names of robots can only have letters, digits, and . _ - /, such as shop-ci."))
		case r.Viewer.ByPassword:
			// A change of the password since the request began must end this token too.
			t.OwnerCredential = r.Viewer.Credential
		}
		return nil
	}
}

func (h *Handler) authorizeRobotToken(creator *access.Viewer, t *tokens.Request) error {
	if key := h.peopleReader().Rules.Privilege(policy.User{Name: t.For}); key != "" && !creator.Admin {
		message := fmt.Sprintf("Only an administrator can create a token for %s, because a rule lists it under %s.", t.For, key)
		return route.NewProblem(http.StatusForbidden, message)
	}
	if creator.Admin && t.Creator != tokens.Manager {
		t.Creator = tokens.Administrator
	} else {
		t.Creator = tokens.Manager
	}
	return nil
}

func (h *Handler) revokeToken(r *route.Request, request ops.TokenRequest) (*route.Reply[ops.RevokedToken], error) {
	list, err := h.listTokens(r, r.Viewer.MayManage, new(display.Notices))
	switch {
	case err != nil:
		return nil, err
	case r.Viewer.ByToken && !r.Viewer.MayRevoke:
		return nil, route.NewProblem(http.StatusForbidden, "A token can revoke tokens only if a rule gives it the admin permission."+h.pageHint(r, "access"))
	case !slices.ContainsFunc(list, func(t ops.Token) bool { return t.ID == request.ID }):
		return nil, errTokenUnknown
	}
	if err := h.revoke(r, request.ID); err != nil {
		return nil, err
	}
	result := ops.RevokedToken(request)
	next := "access"
	if strings.HasPrefix(r.Origin.Page, "team/") {
		next, _, _ = strings.Cut(r.Origin.Page, "?")
	}
	page := h.redirect(r.Context(), next, url.Values{"done": {doneRevoked}}).WithResult(result)
	return &route.Reply[ops.RevokedToken]{Result: result, Page: page}, nil
}

// revoke also succeeds if the token has just been revoked.
func (h *Handler) revoke(r *route.Request, id string) error {
	if _, err := h.peopleOperator(r).RevokeToken(r.Context(), id); !errors.Is(err, tokens.ErrTokenUnknown) {
		return err
	}
	return nil
}
