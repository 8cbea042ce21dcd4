package web

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// teamRows is the number of repositories on a team's page, which leaves its rules within reach.
const teamRows = 10

// TeamHeader is the top of each page of a team. The template "team top" shows it.
type TeamHeader struct {
	Name, Namespace string
	Suspended       bool
	MayManage       bool
	Tabs            []menuEntry
}

func (t TeamHeader) showsActivity() bool { return t.MayManage && !t.Suspended }

// TeamMembers describes a team without its repositories and its size.
//
// It is a team with what the tabs Members and Robots show.
type TeamMembers struct {
	ops.Team
	Header    TeamHeader `json:"-"`
	Created   ShownToken `json:"-"`
	Issuers   []string   `json:"-"`
	MayManage bool       `json:"may_manage"`
	// Tokens are those of the team's robots, if the viewer may manage them.
	Tokens  []ops.Token     `json:"tokens,omitempty"`
	Notices display.Notices `json:"notices,omitempty"`
	// Suggestions are the names that the form offers as new members.
	Suggestions []string `json:"-"`
	// Unseen is true for each user of single sign-on who has no recorded sign-in.
	Unseen map[string]bool `json:"-"`
}

// TeamPage describes a team with its repositories.
type TeamPage struct {
	TeamMembers
	Repositories []string        `json:"repositories"`        // those that the viewer may pull
	Listing      *Repositories   `json:"listing"`             // one page of the repositories, with their details
	Calculated   time.Time       `json:"calculated,omitzero"` // when the field bytes was calculated
	Quotas       []reports.Quota `json:"quotas,omitempty"`
	Rules        []TeamRule      `json:"rules,omitempty"`
	// OwnRetention has the team's retention rules. In JSON, only the tab Retention has them.
	OwnRetention ops.TeamRetention `json:"-"`
	// OwnImmutable has the team's immutability rules. In JSON, only their tab has them.
	OwnImmutable ops.TeamImmutable `json:"-"`
	// KeysOff names the keys of the configuration that would let the team manage more.
	KeysOff  []string `json:"-"`
	OpenedBy []string `json:"opened_by,omitempty"` // the rules that give access to users outside the team
	// What the configuration permits named users, groups, and robots, even if they are not members.
	GrantedBy []TeamGrant `json:"granted_by,omitempty"`
	// ExposedBy names those of OpenedBy that the page warns of.
	ExposedBy []string `json:"-"`
	Public    int      `json:"-"` // the number of Repositories that need no login
	// Activity is nil unless the team is active, and the viewer may manage it. It is only in the
	// JSON, because a browser has a tab for it.
	Activity  *TeamActivity `json:"activity,omitempty"`
	Attention teamAttention `json:"-"`
}

// teamTabs returns the tabs of a team's pages. current is the last part of one path, or "".
func (h *Handler) teamTabs(ctx context.Context, team *teams.Team, t TeamHeader, current string) []menuEntry {
	// Rules and webhooks stay within reach after their keys were turned off. Their own pages report
	// an error.
	rules := h.opt.Running.Store.Rules()
	immutable, _ := h.readImmutable(ctx, team)
	hooks, _ := h.opt.TeamHooks.Read(ctx, team)
	hasWebhooks := len(rules.TeamWebhooks) > 0 || len(hooks) > 0
	home := "team/" + t.Name
	return section("Team", current, []menuPage{
		{"", "Overview", home, true},
		{"members", "Members", home + "/members", true},
		{"robots", "Robots", home + "/robots", true},
		{"retention", "Retention", home + "/retention", h.hasRetentionTab(ctx, team)},
		{"immutable", "Immutable tags", home + "/immutable", rules.TeamImmutable || len(immutable.Rules) > 0},
		{"webhooks", "Webhooks", home + "/webhooks", t.MayManage && hasWebhooks},
		{"activity", "Activity", home + "/activity", t.showsActivity()},
	}).Tabs
}

// tabOf returns the path of the tab that lists a member or a robot of a team.
func tabOf(team, member string) string {
	if policy.IsRobotOf(team, member) {
		return "team/" + team + "/robots"
	}
	return "team/" + team + "/members"
}

// visibleTeam returns the team that the path names, and the header for one of its tabs. It fails
// unless the viewer may see the team.
func (h *Handler) visibleTeam(r *route.Request, tab string) (*teams.Team, TeamHeader, error) {
	t, err := h.findVisibleTeam(r, r.PathValue("name"))
	if err != nil {
		return nil, TeamHeader{}, err
	}
	return t, h.teamHeader(r, t, tab), nil
}

func (h *Handler) findVisibleTeam(r *route.Request, name string) (*teams.Team, error) {
	if err := h.requireTeams(r); err != nil {
		return nil, err
	}
	current, err := h.readTeams(r.Context())
	if err != nil {
		return nil, err
	}
	if r.Viewer.ByToken && !r.Viewer.Admin {
		return nil, route.NotFound("A token cannot see teams." + h.pageHint(r, "teams"))
	}
	t := current.Find(name)
	if t == nil || !r.Viewer.MaySeeTeam(t.Team) {
		return nil, errTeamUnknown
	}
	return t, nil
}

func (h *Handler) teamHeader(r *route.Request, t *teams.Team, tab string) TeamHeader {
	header := TeamHeader{Name: t.Name, Namespace: t.Namespace, Suspended: !h.accessRules().IsActive(t.Team), MayManage: r.Viewer.MayManageTeam(t.Team)}
	header.Tabs = h.teamTabs(r.Context(), t, header, tab)
	return header
}

func (h *Handler) teamMembers(r *route.Request) (*route.Page, error) {
	tab := r.PathValue("tab")
	if tab != "members" && tab != "robots" {
		return nil, route.NotFound("A team has no page with this name.")
	}
	t, header, err := h.visibleTeam(r, tab)
	if err != nil {
		return nil, err
	}
	v := h.describeMembers(r, t, header)
	if tab == "members" && !r.WantsJSON() {
		v.Unseen = h.withoutSignIn(r, v.Members)
		if v.MayManage {
			v.Suggestions = h.suggestMembers(r, v.Members, &v.Notices)
		}
	}
	return &route.Page{Title: "Team " + t.Name + ": " + tab, Section: "teams", Template: "team_" + tab + ".html", View: &v}, nil
}

func (h *Handler) describeMembers(r *route.Request, t *teams.Team, header TeamHeader) TeamMembers {
	v := TeamMembers{Header: header, Issuers: h.opt.Issuers, MayManage: header.MayManage}
	v.Team = h.describeTeam(t.Team, h.knownUsers(r.Context(), &v.Notices))
	if v.MayManage {
		var err error
		v.Tokens, err = h.tokensOf(r.Context(), func(owner string) bool { return policy.IsRobotOf(t.Name, owner) })
		h.noteUnread(&v.Notices, "Some tokens", err)
	}
	return v
}

func teamKeysOff(rules *policy.Rules) (keys []string) {
	if !rules.TeamRetention {
		keys = append(keys, "policy.teams.retention")
	}
	if !rules.TeamImmutable {
		keys = append(keys, "policy.teams.immutable")
	}
	if len(rules.TeamWebhooks) == 0 {
		keys = append(keys, "policy.teams.webhooks")
	}
	return keys
}

func (h *Handler) teamHome(r *route.Request) (*route.Page, error) {
	t, header, err := h.visibleTeam(r, "")
	if err != nil {
		return nil, err
	}
	v := &TeamPage{TeamMembers: h.describeMembers(r, t, header), Repositories: []string{}}
	v.OpenedBy = h.accessRules().RulesOpening(t.Namespace)
	v.ExposedBy = h.accessRules().RulesExposing(t.Namespace)
	v.GrantedBy = grantsWithin(h.accessRules(), t.Namespace, header.MayManage)
	v.Rules = rulesWithin(h.opt.Running.Store.Rules(), t.Namespace)
	v.OwnRetention, err = h.readRetention(r.Context(), t)
	h.noteUnread(&v.Notices, "The team's retention rules", err)
	v.OwnImmutable, err = h.readImmutable(r.Context(), t)
	h.noteUnread(&v.Notices, "The team's immutability rules", err)
	v.KeysOff = teamKeysOff(h.opt.Running.Store.Rules())

	all, err := h.reports.Catalog.All(r.Context())
	if err != nil {
		return nil, err
	}
	for _, name := range all {
		if t.Has(name) && r.Viewer.MayPull(name) {
			v.Repositories = append(v.Repositories, name)
		}
	}
	for _, name := range v.Repositories {
		if h.isPublic(r.Viewer, name) {
			v.Public++
		}
	}
	v.Listing = &Repositories{Rows: teamRows, Within: t.Namespace}
	if err := h.listRepositories(r, v.Listing, slices.Clone(v.Repositories)); err != nil {
		return nil, err
	}

	h.addTeamSize(r, v)
	quotas, err := h.opt.Usage.QuotasOf(r.Context(), t.Namespace)
	h.noteUnread(&v.Notices, "The quotas", err)
	for i := range quotas {
		quotas[i].Repositories = v.Repositories
	}
	v.Quotas = reports.VisibleQuotas(quotas, r.Viewer)

	switch {
	case !r.WantsJSON():
		v.Attention = h.findAttention(r, t, v)
	case header.showsActivity():
		if v.Activity, err = h.readActivity(r, t, activityQuery{limit: shownEvents}); err != nil {
			return nil, err
		}
	}
	return &route.Page{Title: "Team " + t.Name, Section: "teams", Template: "team.html", View: v}, nil
}
