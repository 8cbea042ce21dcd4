package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
)

var errWebhookUnknown = route.NotFound("The team has no such webhook.")

// teamWebhooksPage is the tab with a team's webhooks.
type teamWebhooksPage struct {
	ops.TeamWebhooks
	Header  TeamHeader     `json:"-"`
	Created ops.NewWebhook `json:"-"`
}

func (h *Handler) addTeamWebhookRoutes() {
	h.router.Page("GET /ui/team/{name}/webhooks", h.teamWebhooks)
	route.Handle(h.router, ops.AddWebhook, h.addWebhook)
	route.Handle(h.router, ops.RemoveWebhook, h.removeWebhook)
	route.Handle(h.router, ops.TestWebhook, h.testWebhook)
}

func (h *Handler) describeWebhook(t *teams.Team, hook *teamhooks.Hook) ops.Webhook {
	described := ops.Webhook{
		ID: hook.ID, Name: cmp.Or(hook.Name, hook.ID), Origin: hook.Origin(), Format: hook.Format, Actions: hook.Actions,
		Repositories: hook.Repositories, Tags: hook.Tags, Header: hook.Header,
		By: hook.By, Added: hook.Added.UTC().Truncate(time.Second), Stopped: h.opt.TeamHooks.WhyStopped(t, hook),
	}
	state := h.opt.TeamHooks.Notifier().StateOf(hook.ID)
	described.Waiting = state.Waiting
	described.Lost = state.Lost
	described.Last = (*ops.Delivery)(state.Last)
	described.NextAttempt = state.NextAttempt.UTC().Truncate(time.Second)
	return described
}

func (h *Handler) readWebhooks(ctx context.Context, t *teams.Team) (ops.TeamWebhooks, error) {
	own := ops.TeamWebhooks{
		Team: t.Name, Namespace: t.Namespace, Webhooks: []ops.Webhook{}, Deliveries: []ops.Delivery{}, Machine: h.opt.Machine,
		Origins: append([]string{}, h.opt.Running.Store.Rules().TeamWebhooks...), Closed: h.opt.TeamHooks.WhyClosed(t.Team),
	}
	hooks, err := h.opt.TeamHooks.Read(ctx, t)
	for _, hook := range hooks {
		own.Webhooks = append(own.Webhooks, h.describeWebhook(t, hook))
	}
	if len(hooks) > 0 { // The namespace may have had another team a moment ago.
		for _, d := range h.opt.TeamHooks.Notifier().Deliveries(t.Namespace) {
			own.Deliveries = append(own.Deliveries, ops.Delivery(d))
		}
	}
	return own, err
}

func (h *Handler) teamWebhooks(r *route.Request) (*route.Page, error) {
	t, header, err := h.visibleTeam(r, "webhooks")
	if err != nil {
		return nil, err
	}
	if !header.MayManage && !r.Viewer.Admin {
		return nil, route.NewProblem(http.StatusForbidden, "Only leads and administrators see a team's webhooks.")
	}
	own, err := h.readWebhooks(r.Context(), t)
	if err != nil {
		return nil, err
	}
	return webhooksPage(&teamWebhooksPage{TeamWebhooks: own, Header: header}), nil
}

func webhooksPage(v *teamWebhooksPage) *route.Page {
	return &route.Page{Title: "Team " + v.Team + ": webhooks", Section: "teams", Template: "team_webhooks.html", View: v}
}

func (h *Handler) addWebhook(r *route.Request, request ops.AddWebhookRequest) (*route.Reply[ops.NewWebhook], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamWebhookAdd, request.Team)
	if err != nil {
		return nil, err
	}
	if r.SentJSON() && len(request.Actions) == 0 { // In a form, the user has unchecked them all.
		request.Actions = []string{"push"}
	}
	d := teamhooks.Definition{
		Name: strings.TrimSpace(request.Name), URL: strings.TrimSpace(request.URL), Format: cmp.Or(request.Format, "distribution"), Actions: request.Actions,
		Repositories: request.Repositories, Tags: request.Tags, Header: strings.TrimSpace(request.Header), HeaderValue: strings.TrimSpace(request.HeaderValue),
	}
	hook, err := h.opt.TeamHooks.Add(r.Context(), t, d, r.Viewer.Name)
	if teams.IsRefusal(err) {
		return nil, explainTeamError(err)
	}
	record.Changes = []string{d.Name + ": " + d.Origin()}
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	added := ops.NewWebhook{Webhook: h.describeWebhook(t, hook), Secret: string(hook.Secret)}
	own, _ := h.readWebhooks(r.Context(), t) // The secret must be shown even without the list.
	page := webhooksPage(&teamWebhooksPage{TeamWebhooks: own, Header: h.teamHeader(r, t, "webhooks"), Created: added})
	page.Path = "team/" + t.Name + "/webhooks"
	return &route.Reply[ops.NewWebhook]{Result: added, Status: http.StatusCreated, Page: page}, nil
}

func (h *Handler) removeWebhook(r *route.Request, request ops.TeamItemRequest) (*route.Reply[ops.TeamWebhooks], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamWebhookRemove, request.Team)
	if err != nil {
		return nil, err
	}
	removed, err := h.opt.TeamHooks.Remove(r.Context(), t, request.Name)
	if errors.Is(err, teamhooks.ErrUnknown) {
		return nil, errWebhookUnknown
	}
	for _, hook := range removed {
		record.Changes = append(record.Changes, hook.Name+": "+hook.Origin())
	}
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	own, err := h.readWebhooks(r.Context(), t)
	if err != nil {
		return nil, err
	}
	return confirm(h, r, "team/"+t.Name+"/webhooks", "Removed the webhook.", own), nil
}

func (h *Handler) testWebhook(r *route.Request, request ops.TeamItemRequest) (*route.Reply[ops.Delivery], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamWebhookTest, request.Team)
	if err != nil {
		return nil, err
	}
	r.ExtendTimeout(route.Timeout + webhook.TeamTimeout)
	d, err := h.opt.TeamHooks.Test(r.Request, t, request.Name, r.Viewer.Name)
	if errors.Is(err, teamhooks.ErrUnknown) {
		return nil, errWebhookUnknown
	}
	if err != nil {
		return nil, explainTeamError(err)
	}
	record.Changes = []string{d.Webhook + ": " + d.Outcome}
	r.Audit(record)
	tab := "team/" + t.Name + "/webhooks"
	if !d.Accepted && !r.WantsJSON() {
		failure := url.Values{"done": {doneFailure}, "text": {"The test has failed: " + d.Outcome + "."}}
		return &route.Reply[ops.Delivery]{Result: ops.Delivery(d), Page: h.redirect(r.Context(), tab, failure)}, nil
	}
	return confirm(h, r, tab, "The receiver has accepted the test: "+d.Outcome+".", ops.Delivery(d)), nil
}
