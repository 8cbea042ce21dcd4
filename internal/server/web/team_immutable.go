package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamimmutable"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// teamImmutablePage is the tab with a team's own immutability rules.
type teamImmutablePage struct {
	ops.TeamImmutable
	Header TeamHeader `json:"-"`
}

// immutablePreviewPage asks for the confirmation of a new rule.
type immutablePreviewPage struct {
	ops.ImmutablePreview
	Header TeamHeader `json:"-"`
}

func (h *Handler) addTeamImmutableRoutes() {
	h.router.Page("GET /ui/team/{name}/immutable", h.teamImmutable)
	route.Handle(h.router, ops.PreviewImmutable, h.previewImmutable)
	route.Handle(h.router, ops.AddImmutable, h.addImmutable)
	route.Handle(h.router, ops.RemoveImmutable, h.removeImmutable)
}

func (h *Handler) readImmutable(ctx context.Context, t *teams.Team) (ops.TeamImmutable, error) {
	store := h.opt.Running.Store
	own := ops.TeamImmutable{Team: t.Name, Namespace: t.Namespace, Rules: []ops.ImmutableRule{}, Closed: teamimmutable.WhyClosed(store.Rules(), t.Team)}
	rules, err := teamimmutable.Read(ctx, store, t.Team)
	for _, r := range rules {
		own.Rules = append(own.Rules, ops.ImmutableRule{
			ID: r.ID, Name: cmp.Or(r.Name, r.ID), Repositories: r.Repositories, Tags: r.Tags, Except: r.Except,
			By: r.By, Added: r.Added.UTC().Truncate(time.Second), Unreadable: r.IsUnreadable,
		})
	}
	return own, err
}

func (h *Handler) teamImmutable(r *route.Request) (*route.Page, error) {
	t, header, err := h.visibleTeam(r, "immutable")
	if err != nil {
		return nil, err
	}
	own, err := h.readImmutable(r.Context(), t)
	if err != nil {
		return nil, err
	}
	v := &teamImmutablePage{TeamImmutable: own, Header: header}
	return &route.Page{Title: "Team " + t.Name + ": immutable tags", Section: "teams", Template: "team_immutable.html", View: v}, nil
}

func selectionOf(request ops.ImmutableRequest) policy.Selection {
	return policy.Selection{Name: strings.TrimSpace(request.Name), Repositories: request.Repositories, Tags: request.Tags, Except: request.Except}
}

// describeSelection returns the text for the audit log.
func describeSelection(t *teams.Team, s policy.Selection) string {
	return fmt.Sprintf("%s: %s in %s", s.Name, describeTags(s.Tags, s.Except), quoteAll(s.Below(t.Namespace)))
}

func (h *Handler) previewImmutable(r *route.Request, request ops.ImmutableRequest) (*route.Reply[ops.ImmutablePreview], error) {
	t, err := h.checkTeamPreview(r, access.ActionTeamImmutableAdd, request.Team)
	if err != nil {
		return nil, err
	}
	preview, err := teamimmutable.NewPreview(r.Context(), h.opt.Running.Store, t.Team, selectionOf(request))
	if err != nil {
		return nil, explainTeamError(err)
	}
	result := ops.ImmutablePreview{Rule: request, Count: preview.Count, SparedCount: preview.SparedCount, Tags: []ops.CoveredTag{}}
	for _, tag := range slices.Concat(preview.Spared, preview.Others) {
		if r.Viewer.MayPull(tag.Repository) {
			result.Tags = append(result.Tags, ops.CoveredTag{Repository: tag.Repository, Tag: tag.Name, Retention: tag.Retention})
		}
	}
	result.Followed = slices.DeleteFunc(preview.Followed, func(name string) bool { return !r.Viewer.MayPull(name) })
	v := &immutablePreviewPage{ImmutablePreview: result, Header: h.teamHeader(r, t, "immutable")}
	page := &route.Page{Title: "Team " + t.Name + ": preview", Section: "teams", Template: "team_immutable_preview.html", View: v}
	return &route.Reply[ops.ImmutablePreview]{Result: result, Page: page}, nil
}

func (h *Handler) addImmutable(r *route.Request, request ops.ImmutableRequest) (*route.Reply[ops.TeamImmutable], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamImmutableAdd, request.Team)
	if err != nil {
		return nil, err
	}
	rule := selectionOf(request)
	existed, err := teamimmutable.Add(r.Context(), h.opt.Running.Store, t.Team, rule, r.Viewer.Name)
	if teams.IsRefusal(err) {
		return nil, explainTeamError(err)
	}
	message := "The team already has this rule."
	if !existed {
		message = "Added the rule. It applies on every machine within ten seconds."
		record.Changes = []string{describeSelection(t, rule)}
		r.Audit(record.WithOutcome(err))
	}
	if err != nil {
		return nil, err
	}
	return h.immutableChanged(r, t, message)
}

func (h *Handler) removeImmutable(r *route.Request, request ops.TeamItemRequest) (*route.Reply[ops.TeamImmutable], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamImmutableRemove, request.Team)
	if err != nil {
		return nil, err
	}
	removed, err := teamimmutable.Remove(r.Context(), h.opt.Running.Store, t.Team, request.Name)
	if errors.Is(err, teamimmutable.ErrUnknown) {
		return nil, route.NotFound("The team has no such immutability rule.")
	}
	for _, rule := range removed {
		record.Changes = append(record.Changes, describeSelection(t, rule.Selection))
	}
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	return h.immutableChanged(r, t, "Removed the rule.")
}

func (h *Handler) immutableChanged(r *route.Request, t *teams.Team, message string) (*route.Reply[ops.TeamImmutable], error) {
	own, err := h.readImmutable(r.Context(), t)
	if err != nil {
		return nil, err
	}
	return confirm(h, r, "team/"+t.Name+"/immutable", message, own), nil
}
