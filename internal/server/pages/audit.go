package pages

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// tokenPage gives the web pages access to the token store and to the audit log.
type tokenPage struct {
	store *tokens.Store
	audit *access.Audit
	rules func() *policy.Rules // the current rules
}

func (p *tokenPage) List(ctx context.Context, selected func(owner string) bool) ([]web.Token, error) {
	stored, err := p.store.ListOf(ctx, selected)
	if err != nil && len(stored) == 0 {
		return nil, err
	}
	list := make([]web.Token, 0, len(stored))
	rules, now := p.rules(), time.Now()
	for _, t := range stored {
		one := web.Token{
			ID: t.ID, Name: t.Name, For: t.For.Name, Created: t.Created, By: t.By, Expires: t.Expires, ExpiresSoon: t.ExpiresSoon(now), Used: t.Used, Ended: t.Ended,
		}
		if !t.Ended {
			one.Warnings = t.Warnings(rules)
		}
		if t.Limits != nil {
			one.Repositories = t.Limits.Repositories
			for _, a := range t.Limits.Actions {
				one.Actions = append(one.Actions, string(a))
			}
		}
		list = append(list, one)
	}
	return list, err
}

func (p *tokenPage) Create(r *http.Request, t web.Token, creator *access.Viewer) (web.NewToken, error) {
	if strings.Contains(t.For, ":") && !tokens.IsAnyRobot(t.For) {
		return web.NewToken{}, route.NewProblem(http.StatusBadRequest, "Names of robots can only have letters, digits, and . _ - /, such as shop-ci.")
	}
	request := tokens.Request{Name: t.Name, For: t.For, Expires: t.Expires, Repositories: t.Repositories, Actions: t.Actions}
	return p.create(r, request, creator)
}

func (p *tokenPage) Rotate(r *http.Request, id string, creator *access.Viewer) (web.NewToken, error) {
	request, err := p.store.Replacement(r.Context(), id)
	if errors.Is(err, tokens.ErrInvalid) || errors.Is(err, tokens.ErrTokenUnknown) {
		return web.NewToken{}, route.NewProblem(http.StatusBadRequest, err.Error())
	}
	if err != nil {
		return web.NewToken{}, err
	}
	return p.create(r, request, creator)
}

// checkLead refuses a token for a team's robot unless its creator manages that team. It bypasses
// the cache, so that a lead who has just been removed cannot keep access through a new token.
func (p *tokenPage) checkLead(ctx context.Context, owner string, creator *access.Viewer) error {
	_, team, ok := policy.ParseTeamRobot(owner)
	if !ok {
		return nil
	}
	current, err := p.store.Teams().Read(ctx)
	if err == nil && !creator.MayManageTeam(current.Teams()[team]) {
		return web.ErrNotLead
	}
	return err
}

func (p *tokenPage) create(r *http.Request, request tokens.Request, creator *access.Viewer) (web.NewToken, error) {
	if err := p.checkLead(r.Context(), request.For, creator); err != nil {
		return web.NewToken{}, err
	}
	request.By = creator.Name
	rules := p.rules()
	switch {
	case !tokens.IsRobot(request.For):
	case creator.Admin && request.Creator != tokens.Manager:
		request.Creator = tokens.Administrator
	default:
		request.Creator = tokens.Manager
	}
	if key := rules.Privilege(policy.User{Name: request.For}); key != "" && tokens.IsRobot(request.For) && !creator.Admin {
		message := fmt.Sprintf("Only an administrator can create a token for %s, because a rule lists it under %s.", request.For, key)
		return web.NewToken{}, route.NewProblem(http.StatusForbidden, message)
	}
	if creator.ByPassword && request.For == creator.Name {
		// The password may have changed since the request began, and that must end this token too.
		request.OwnerCredential = creator.Credential
	}
	var secret string
	made, err := request.Token(rules.Access, time.Now())
	if err == nil {
		made, secret, err = p.store.Create(r.Context(), made)
	}
	if errors.Is(err, tokens.ErrInvalid) {
		return web.NewToken{}, route.NewProblem(http.StatusBadRequest, err.Error())
	}
	if err != nil {
		return web.NewToken{}, err
	}
	p.write(r, access.ActionTokenCreate, creator.Name, &made)
	return web.NewToken{
		ID: made.ID, For: made.For.Name, Secret: secret, Expires: made.Expires, Warnings: made.Warnings(rules),
		Name: made.Name, Repositories: request.Repositories, Actions: request.Actions,
		Created: made.Created, By: made.By, ExpiresSoon: made.ExpiresSoon(time.Now()),
	}, nil
}

func (p *tokenPage) Revoke(r *http.Request, id, user string) error {
	t, err := p.store.Revoke(r.Context(), id)
	if errors.Is(err, tokens.ErrTokenUnknown) {
		return nil // already revoked
	}
	if err == nil {
		p.write(r, access.ActionTokenRevoke, user, &t)
	}
	return err
}

func (p *tokenPage) write(r *http.Request, action, user string, t *tokens.Token) {
	x := observe.ExchangeOf(r)
	p.audit.Write(access.Record{Action: action, User: user, Client: x.Client, Request: x.ID, Credential: t.Credential(), For: t.For.Name})
}

func (p *tokenPage) Events(before time.Time, each func(web.Event) bool) error {
	return p.audit.Backward(before, func(r access.Record) bool {
		e := web.Event{Time: r.Time, User: r.User, Client: r.Client, Action: r.Action, Denied: r.Denied, Failed: !r.Denied && r.Reason != "", Rule: r.Rule, What: r.Repository}
		if r.Denied {
			e.Reason = r.Reason
		}
		switch {
		case r.Exception != nil:
			e.What = fmt.Sprintf("%s in %s: %s", r.Exception.Target, r.Repository, r.Exception.Reason)
			e.Rule = r.Exception.Rule
		case len(r.Changes) > 0:
			e.What = strings.Join(r.Changes, ", ")
		case r.Role != "":
			e.What = fmt.Sprintf("%s as %s in %s", r.For, r.Role, r.Team)
		case r.Team != "" && r.For != "":
			e.What = r.For + " in " + r.Team
		case r.Team != "":
			e.What = r.Team
		case len(r.Tags) > 0:
			e.What += ":" + strings.Join(r.Tags, ", ")
		case r.Digest != "":
			e.What += "@" + string(r.Digest)
		case len(r.Groups) > 0:
			e.What = r.For + " in " + strings.Join(r.Groups, ", ")
		case r.For != "":
			e.What = r.For
		}
		return each(e)
	})
}
