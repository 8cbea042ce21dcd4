package web

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// isLocalName reports whether a user name could come from the htpasswd file, that is, whether it
// has no colon. Only such local users can create personal tokens on the access page. The names of
// OIDC users have a colon, and these users get a token by signing in instead.
func isLocalName(name string) bool { return !strings.Contains(name, ":") }

var tokenParameters = route.Parameters{
	"name": route.TextField.OrBlank(), "repositories": route.ListField.OrBlank(), "actions": route.ListField.OrBlank(),
	"robot": route.TextField.OrBlank(), "for": route.TextField, "days": route.NumberField.OrBlank(), "expires": route.TextField,
}

func (h *Handler) createToken(r *route.Request) (*route.Page, error) {
	if h.opt.Tokens == nil || r.Viewer.Name == "" {
		return nil, route.NewProblem(http.StatusForbidden, "Sign in to create a token.")
	}
	t, err := h.requestedToken(r)
	var created NewToken
	if err == nil {
		created, err = h.opt.Tokens.Create(r.Request, t, r.Viewer)
	}
	if err != nil {
		h.denied(r, access.ActionTokenCreate, err)
		return nil, err
	}
	return h.showToken(r, created, "")
}

// showToken responds with a new token. replaced is the ID of its predecessor, or "".
func (h *Handler) showToken(r *route.Request, created NewToken, replaced string) (*route.Page, error) {
	if r.SentJSON() {
		return &route.Page{View: &created, Status: http.StatusCreated}, nil
	}
	return h.accessPage(r, &Access{Secret: created.Secret, For: created.For, Created: created, Replaced: replaced})
}

var errCreatorIsToken = route.NewProblem(http.StatusForbidden, "A token cannot create other tokens. Sign in with your password.")

// requestedToken returns the token that a request describes, if the viewer may create it. The token
// store checks the repositories and the actions.
func (h *Handler) requestedToken(r *route.Request) (t Token, err error) {
	if r.Viewer.ByToken {
		return t, errCreatorIsToken
	}
	t.Name = strings.TrimSpace(r.PostForm.Get("name"))
	t.Repositories = r.Words("repositories")
	t.Actions = r.Words("actions")
	if len(t.Actions) == 0 && r.PostForm.Get("actions") != "" {
		return t, route.ListField.Mismatch("actions")
	}
	if t.For, err = requestedOwner(r); err != nil {
		return t, err
	}
	lifetime, err := requestedLifetime(r.PostForm.Get("days"), r.PostForm.Get("expires"))
	if lifetime > 0 {
		t.Expires = h.opt.Now().Add(lifetime)
	}
	return t, err
}

// requestedOwner returns the owner of a new token: the viewer, or a robot that the viewer manages.
func requestedOwner(r *route.Request) (string, error) {
	owner := cmp.Or(r.PostForm.Get("for"), r.Viewer.Name)
	robot := strings.TrimSpace(r.PostForm.Get("robot"))
	if robot != "" {
		owner = "robot:" + strings.TrimPrefix(robot, "robot:")
	}
	switch {
	case robot != "" && r.PostForm.Has("for"):
		return "", route.BadRequest(`The parameters "for" and "robot" cannot be combined.`)
	case owner == "robot:":
		return "", route.BadRequest("The name of the robot is missing after the colon.")
	}
	return owner, checkOwner(r, owner)
}

// checkOwner returns an error unless the viewer may create tokens for an owner.
func checkOwner(r *route.Request, owner string) error {
	switch {
	case owner == r.Viewer.Name && !isLocalName(owner):
		return route.BadRequest("You get a token of your own when you sign in with your provider.")
	case owner != r.Viewer.Name && !strings.HasPrefix(owner, "robot:"):
		return route.NewProblem(http.StatusForbidden, "A token for another user can be created only on the server. For a robot, write robot:NAME.")
	case policy.IsTeamRobot(owner) && !r.Viewer.MayManage(owner):
		return ErrNotLead
	case !r.Viewer.MayManage(owner):
		message := fmt.Sprintf("Creating a token for %.120s requires the admin permission, or a rule in policy.robots that makes you its manager.", owner)
		return route.NewProblem(http.StatusForbidden, message)
	}
	return nil
}

// requestedLifetime returns the lifetime of a new token, or 0 if both parameters are empty.
func requestedLifetime(days, expires string) (time.Duration, error) {
	switch {
	case days != "" && expires != "":
		return 0, route.BadRequest(`The parameters "days" and "expires" cannot be combined.`)
	case days != "":
		n, err := strconv.Atoi(days)
		if err != nil || n < 1 || n > 3650 {
			return 0, route.BadRequest("The token can last from 1 to 3650 days.")
		}
		return time.Duration(n) * 24 * time.Hour, nil
	case expires != "":
		lifetime, ok := config.ParseDuration(expires)
		if !ok || lifetime <= 0 {
			return 0, route.BadRequest(`The parameter "expires" must be a duration, such as 90d or 12h.`)
		}
		return lifetime, nil
	}
	return 0, nil
}

// errTokenUnknown does not repeat the ID, because it may be the secret.
var errTokenUnknown = route.NotFound("There is no token with this ID, or you do not manage it.")

func (h *Handler) rotateToken(r *route.Request) (*route.Page, error) {
	if h.opt.Tokens == nil || r.Viewer.Name == "" {
		return nil, route.NewProblem(http.StatusForbidden, "Sign in to rotate a token.")
	}
	id := r.PostForm.Get("id")
	created, err := h.replaceToken(r, id)
	if err != nil {
		h.denied(r, access.ActionTokenCreate, err)
		return nil, err
	}
	return h.showToken(r, created, id)
}

func (h *Handler) replaceToken(r *route.Request, id string) (NewToken, error) {
	if r.Viewer.ByToken {
		return NewToken{}, errCreatorIsToken
	}
	list, err := h.opt.Tokens.List(r.Context(), r.Viewer.MayManage)
	i := slices.IndexFunc(list, func(t Token) bool { return t.ID == id && r.Viewer.MayManage(t.For) })
	if i < 0 {
		return NewToken{}, cmp.Or(err, error(errTokenUnknown))
	}
	if err := checkOwner(r, list[i].For); err != nil {
		return NewToken{}, err
	}
	return h.opt.Tokens.Rotate(r.Request, id, r.Viewer)
}

func (h *Handler) revokeToken(r *route.Request) (*route.Page, error) {
	now, err := h.accessPage(r, &Access{})
	if err != nil {
		return nil, err
	}
	if r.Viewer.ByToken && !r.Viewer.MayRevoke {
		return nil, route.NewProblem(http.StatusForbidden, "A token can revoke tokens only if a rule gives it the admin permission. Sign in with your password.")
	}
	id := r.PostForm.Get("id")
	if !slices.ContainsFunc(now.View.(*Access).Tokens, func(t Token) bool { return t.ID == id }) {
		return nil, errTokenUnknown
	}
	if err := h.opt.Tokens.Revoke(r.Request, id, r.Viewer.Name); err != nil {
		return nil, err
	}
	return h.redirect(r.Context(), "access", url.Values{"done": {doneRevoked}}).WithResult(&RevokedToken{id}), nil
}
