package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// retentionPreviewTimeout includes the wait for the team's earlier previews.
const retentionPreviewTimeout = 2 * time.Minute

// teamRetentionPage is the tab with a team's own retention rules.
type teamRetentionPage struct {
	ops.TeamRetention
	Header  TeamHeader `json:"-"`
	MayEdit bool       `json:"-"`
	Edited  string     `json:"-"` // the name of the rule whose dialog the address opens, or ""
}

// ruleDialog is the view of the dialog that edits a retention rule.
type ruleDialog struct {
	ops.RetentionRule
	Header TeamHeader
	Key    string // the name of the saved rule, or "" for a new one
	IsOpen bool
}

// Editable returns a dialog for each rule, and one for a new rule.
func (p *teamRetentionPage) Editable() (dialogs []ruleDialog) {
	for _, rule := range p.Rules {
		dialogs = append(dialogs, ruleDialog{RetentionRule: rule, Header: p.Header, Key: rule.Name, IsOpen: rule.Name == p.Edited})
	}
	return append(dialogs, ruleDialog{Header: p.Header})
}

// HasStarted reports whether the day after the last save has passed.
func (p *teamRetentionPage) HasStarted() bool { return time.Now().After(p.Starts) }

// retentionPreviewPage asks for the confirmation of a change.
type retentionPreviewPage struct {
	ops.RetentionPreview
	Header TeamHeader  `json:"-"`
	Draft  *ruleDialog `json:"-"` // keeps the input for further edits; nil after a removal
}

func (h *Handler) addTeamRetentionRoutes() {
	h.router.Page("GET /ui/team/{name}/retention", h.teamRetention)
	route.Handle(h.router, ops.PreviewRetention, h.previewRetention)
	route.Handle(h.router, ops.SaveRetention, h.saveRetention)
	route.Handle(h.router, ops.RemoveRetention, h.removeRetention)
}

func describeRetentionRules(rules []teamretention.Rule) []ops.RetentionRule {
	described := make([]ops.RetentionRule, len(rules))
	for i, rule := range rules {
		described[i] = ops.RetentionRule(rule)
	}
	return described
}

func (h *Handler) describeRetention(t *teams.Team, saved teamretention.Saved) ops.TeamRetention {
	return ops.TeamRetention{
		Team: t.Name, Namespace: t.Namespace, Rules: describeRetentionRules(saved.Rules), Version: saved.Version, By: saved.By,
		Starts: saved.Starts.UTC().Truncate(time.Second), Stopped: cmp.Or(h.opt.TeamRetention.WhyStopped(t.Team), saved.Skipped),
	}
}

// readRetention returns a team's own rules, also while they are stopped.
func (h *Handler) readRetention(ctx context.Context, t *teams.Team) (ops.TeamRetention, error) {
	saved, err := h.opt.TeamRetention.Read(ctx, t)
	return h.describeRetention(t, saved), err
}

// hasRetentionTab keeps stopped rules within reach, because they resume without a delay.
func (h *Handler) hasRetentionTab(ctx context.Context, t *teams.Team) bool {
	if h.opt.Running.Store.Rules().TeamRetention {
		return true
	}
	own, _ := h.readRetention(ctx, t) // The overview reports an error.
	return own.IsStopped()
}

func (h *Handler) teamRetention(r *route.Request) (*route.Page, error) {
	t, header, err := h.visibleTeam(r, "retention")
	if err != nil {
		return nil, err
	}
	own, err := h.readRetention(r.Context(), t)
	if err != nil {
		return nil, err
	}
	v := &teamRetentionPage{TeamRetention: own, Header: header, Edited: r.Query("edit")}
	v.MayEdit = header.MayManage && h.opt.TeamRetention.WhyStopped(t.Team) == ""
	return &route.Page{Title: "Team " + t.Name + ": retention", Section: "teams", Template: "team_retention.html", View: v}, nil
}

// requireRetention refuses rules that could delete nothing. They would surprise the team by
// starting without notice when the obstacle ends.
func (h *Handler) requireRetention(t *teams.Team) error {
	if why := h.opt.TeamRetention.WhyStopped(t.Team); why != "" {
		return route.NewProblem(http.StatusConflict, "The team cannot have new retention rules, because "+why+".")
	}
	return nil
}

func explainRetentionError(err error) error {
	if errors.Is(err, teamretention.ErrChanged) {
		return route.NewProblem(http.StatusConflict, "Nothing was changed, because the team's rules have changed since the preview. Preview your change again.")
	}
	return explainTeamError(err)
}

// indexOfEdited returns the index of the rule that a request names, or -1.
func indexOfEdited(rules []teamretention.Rule, request ops.PreviewRetentionRequest) int {
	return slices.IndexFunc(rules, func(rule teamretention.Rule) bool { return rule.Name == strings.TrimSpace(request.Name) })
}

// editRules returns the rules that result from a request.
func editRules(rules []teamretention.Rule, request ops.PreviewRetentionRequest) ([]teamretention.Rule, error) {
	i := indexOfEdited(rules, request)
	newest, err := strconv.Atoi(cmp.Or(request.Newest.String(), "0"))
	switch {
	case request.Remove && i < 0:
		return nil, route.NotFound("The team has no retention rule with this name.")
	case request.Remove:
		return slices.Delete(rules, i, i+1), nil
	case err != nil:
		return nil, route.NumberField.Mismatch("newest")
	case request.Repositories != nil && len(request.Repositories) == 0:
		return nil, route.ListField.Mismatch("repositories")
	}
	rule := teamretention.Rule{
		Name: strings.TrimSpace(request.Name), Repositories: request.Repositories, Tags: request.Tags, Except: request.Except,
		Newest: newest, Pushed: strings.TrimSpace(request.Pushed), Pulled: strings.TrimSpace(request.Pulled),
	}
	if i < 0 {
		return append(rules, rule), nil
	}
	rules[i] = rule
	return rules, nil
}

func (h *Handler) previewRetention(r *route.Request, request ops.PreviewRetentionRequest) (*route.Reply[ops.RetentionPreview], error) {
	t, err := h.checkTeamPreview(r, access.ActionTeamRetentionSet, request.Team)
	if err != nil {
		return nil, err
	}
	if err := h.requireRetention(t); err != nil {
		return nil, err
	}
	saved, err := h.opt.TeamRetention.Read(r.Context(), t)
	if err != nil {
		return nil, err
	}
	rules, err := editRules(slices.Clone(saved.Rules), request)
	if err != nil {
		return nil, err
	}
	r.ExtendTimeout(retentionPreviewTimeout)
	preview, err := h.opt.TeamRetention.Preview(r.Context(), t, rules)
	if err != nil {
		return nil, explainRetentionError(err)
	}
	result := ops.RetentionPreview{
		Namespace: t.Namespace, Rules: describeRetentionRules(rules), Starts: preview.Starts.UTC().Truncate(time.Second),
		Count: preview.Count, KeptCount: preview.KeptCount, Tags: []ops.ExpiringTag{},
		Save: ops.SaveRetentionRequest{Team: t.Name, Rules: teamretention.Encode(rules), Version: saved.Version},
	}
	for i, e := range slices.Concat(preview.Kept, preview.Others) {
		if e.IsDeferred() {
			e.Why += "; not before " + e.NotBefore.Format(time.RFC3339)
		}
		if r.Viewer.MayPull(e.Repository) {
			result.Tags = append(result.Tags, ops.ExpiringTag{Repository: e.Repository, Tag: e.Tag, Why: e.Why, Kept: i < len(preview.Kept)})
		}
	}
	result.Forecast = preview.Forecast
	result.Forecast.Items = slices.DeleteFunc(result.Forecast.Items, func(u gc.Upcoming) bool { return !r.Viewer.MayPull(u.Repository) })
	for _, name := range preview.Followed {
		if r.Viewer.MayPull(name) {
			result.Followed = append(result.Followed, name)
		}
	}
	if i := indexOfEdited(saved.Rules, request); i >= 0 && !request.Remove {
		result.Replaced = new(ops.RetentionRule(saved.Rules[i]))
		result.Warnings = saved.Rules[i].Widenings(t.Namespace, rules[i])
	}
	v := &retentionPreviewPage{RetentionPreview: result, Header: h.teamHeader(r, t, "retention")}
	if !request.Remove {
		v.Draft = &ruleDialog{RetentionRule: result.Rules[indexOfEdited(rules, request)], Header: v.Header}
		if result.Replaced != nil {
			v.Draft.Key = result.Replaced.Name
		}
	}
	page := &route.Page{Title: "Team " + t.Name + ": preview", Section: "teams", Template: "team_retention_preview.html", View: v}
	return &route.Reply[ops.RetentionPreview]{Result: result, Page: page}, nil
}

func (h *Handler) saveRetention(r *route.Request, request ops.SaveRetentionRequest) (*route.Reply[ops.TeamRetention], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamRetentionSet, request.Team)
	if err != nil {
		return nil, err
	}
	if err := h.requireRetention(t); err != nil {
		return nil, err
	}
	rules, err := teamretention.Decode(request.Rules)
	if err != nil {
		return nil, explainRetentionError(err)
	}
	saved, err := h.opt.TeamRetention.Save(r.Context(), t, request.Version, rules, r.Viewer.Name)
	if err == nil {
		record.Changes = []string{t.Name + ": " + teamretention.Encode(rules)}
	}
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, explainRetentionError(err)
	}
	return confirm(h, r, "team/"+t.Name+"/retention", "Saved the retention rules.", h.describeRetention(t, saved)), nil
}

func (h *Handler) removeRetention(r *route.Request, request ops.TeamRequest) (*route.Reply[ops.TeamRetention], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamRetentionRemove, request.Team)
	if err != nil {
		return nil, err
	}
	err = h.opt.TeamRetention.Remove(r.Context(), t)
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	return confirm(h, r, "team/"+t.Name+"/retention", "Removed all retention rules of the team.", h.describeRetention(t, teamretention.Saved{})), nil
}
