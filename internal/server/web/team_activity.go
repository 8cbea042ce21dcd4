package web

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// TeamActivity describes the newest successful actions in a team, up to 100, except for scans.
type TeamActivity struct {
	Machine  string               `json:"machine"` // the machine that has answered
	Events   []TeamEvent          `json:"events"`  // newest first
	Notices  display.Notices      `json:"notices,omitempty"`
	Coverage auditsearch.Coverage `json:"coverage"`
}

// TeamEvent describes the part of an audit record that the leads of a team may see.
type TeamEvent struct {
	Time       time.Time     `json:"time"`
	Action     string        `json:"action"`
	User       string        `json:"user,omitempty"`
	Repository string        `json:"repository,omitempty"`
	Tags       []string      `json:"tags,omitempty"`
	Digest     digest.Digest `json:"digest,omitempty"`
	Member     string        `json:"member,omitempty"` // the affected member or robot
	Role       policy.Role   `json:"role,omitempty"`
	Name       string        `json:"name,omitempty"` // the affected immutability rule or webhook
	Loss       string        `json:"loss,omitempty"` // how many events the webhook has lost, and why
	From       string        `json:"from,omitempty"` // the repository from which a push was copied, if the user may pull there
}

// teamActivityPage is the tab Activity.
type teamActivityPage struct {
	*TeamActivity
	Header TeamHeader    `json:"-"`
	Rows   []activityRow `json:"-"`
	Query  activityQuery `json:"-"`
}

func (h *Handler) teamActivity(r *route.Request) (*route.Page, error) {
	t, header, err := h.visibleTeam(r, "activity")
	if err != nil {
		return nil, err
	}
	if !header.showsActivity() {
		return nil, route.NewProblem(http.StatusForbidden, "Only leads and administrators see a team's activity, with a password or a sign-in, and not while the team is suspended.")
	}
	q := activityQuery{Filter: r.Query("filter"), ShowCaches: r.Choice("caches", "", "1") != "", limit: shownEvents}
	if q.before, err = continuationOf(r); err != nil {
		return nil, err
	}
	if !r.WantsJSON() {
		q.limit = moreEvents // Several events can share a row.
	}
	v := &teamActivityPage{Header: header, Query: q}
	if v.TeamActivity, err = h.readActivity(r, t, q); err != nil {
		return nil, err
	}
	if !r.WantsJSON() {
		v.Rows = h.describeActivity(r.Context(), t.Name, v.Events)
	}
	if len(v.Rows) > shownEvents {
		v.Coverage.Next = v.Rows[shownEvents].Time.Add(time.Nanosecond)
		v.Coverage.Since = v.Coverage.Next
		v.Rows = v.Rows[:shownEvents]
	}
	return &route.Page{Title: "Team " + t.Name + ": activity", Section: "teams", Template: "team_activity.html", View: v}, nil
}

// isActivityOf reports whether a record is about a successful action in a team. It omits scans,
// which would crowd out everything else.
func isActivityOf(t *teams.Team, r access.Record) bool {
	switch {
	case r.Denied, r.Reason != "", r.Action == access.Scan, r.Time.Before(t.Created()):
		return false
	case r.Team != "": // Another team may have added one of this team's robots.
		return r.Team == t.Name
	case r.Repository != "":
		return t.Has(r.Repository)
	}
	return policy.IsRobotOf(t.Name, r.For)
}

// changedName returns the name of the immutability rule or the webhook that a record is about.
func changedName(r access.Record) string {
	hasName := isAboutImmutability(r.Action) || isAboutWebhook(r.Action)
	if !hasName || len(r.Changes) == 0 {
		return ""
	}
	name, _, _ := strings.Cut(r.Changes[0], ": ") // A name has no colon.
	return name
}

func isAboutImmutability(action string) bool {
	return action == access.ActionTeamImmutableAdd || action == access.ActionTeamImmutableRemove
}

func isAboutWebhook(action string) bool {
	return slices.Contains([]string{access.ActionTeamWebhookAdd, access.ActionTeamWebhookRemove, access.ActionTeamWebhookTest, access.ActionTeamWebhookLoss}, action)
}

func isBuildCache(r access.Record) bool {
	isOrdinary := func(tag string) bool { return !label.IsCacheTag(tag) }
	return r.BuildCache || (len(r.Tags) > 0 && !slices.ContainsFunc(r.Tags, isOrdinary))
}

// activityQuery selects the events of a team's activity.
type activityQuery struct {
	Filter     string
	ShowCaches bool
	before     time.Time
	limit      int
}

// matches searches only what the leads may see, so that a filter reveals nothing else.
func (q activityQuery) matches(team string, e TeamEvent) bool {
	if q.Filter == "" {
		return true
	}
	texts := []string{cmp.Or(e.User, "anonymous"), e.Action, activityPhrases[e.Action], e.Repository + "@" + string(e.Digest), e.Member, string(e.Role)}
	for _, tag := range e.Tags {
		texts = append(texts, e.Repository+":"+tag)
	}
	row := describeEvent(team, e)
	visible := access.Record{Repository: e.Repository, Tags: e.Tags, Digest: e.Digest}
	return auditsearch.Matches(fmt.Sprintf("%.200s", q.Filter), visible, append(texts, row.Before, row.Object, row.After)...)
}

func (h *Handler) readActivity(r *route.Request, t *teams.Team, q activityQuery) (*TeamActivity, error) {
	eventOf := func(record access.Record) TeamEvent {
		e := TeamEvent{
			Time: record.Time, Action: record.Action, User: record.User, Repository: record.Repository,
			Tags: record.Tags, Digest: record.Digest, Member: record.For, Role: record.Role, Name: changedName(record),
		}
		if record.Action == access.ActionTeamWebhookLoss && len(record.Changes) > 0 {
			_, e.Loss, _ = strings.Cut(record.Changes[0], ": ")
		}
		if record.From != "" && r.Viewer.MayPull(record.From) {
			e.From = record.From
		}
		return e
	}
	query := trail.Query{
		Since: t.Created(), Before: q.before, Limit: q.limit, Kinds: []trail.Kind{trail.Changes},
		// Each record of the team has its name, as a team, in a namespace, or in a robot's name.
		Hints: [][]string{{t.Name}},
		Match: func(e trail.Entry) bool {
			return isActivityOf(t, e.Record) && (q.ShowCaches || !isBuildCache(e.Record)) && q.matches(t.Name, eventOf(e.Record))
		},
	}
	found, err := h.searchTrail(r.Context(), func() (auditsearch.Found, error) { return h.opt.AuditSearch.Find(r.Context(), query) })
	if err != nil {
		return nil, err
	}
	a := &TeamActivity{Machine: h.opt.Machine, Events: []TeamEvent{}, Notices: found.Notices(false), Coverage: found.Coverage}
	for _, e := range found.Entries {
		a.Events = append(a.Events, eventOf(e.Record))
	}
	if len(a.Events) < q.limit && !a.Coverage.Next.IsZero() {
		a.Notices.Add(stoppedEarly)
	}
	return a, nil
}
