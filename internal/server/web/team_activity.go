package web

import (
	"errors"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// TeamActivity holds the newest successful actions in a team, from one machine's audit log.
type TeamActivity struct {
	Machine string          `json:"machine"`
	Events  []TeamEvent     `json:"events"` // newest first
	Notices display.Notices `json:"notices,omitempty"`
}

// TeamEvent is the part of an audit record that a team's leads may see.
type TeamEvent struct {
	Time       time.Time     `json:"time"`
	Action     string        `json:"action"`
	User       string        `json:"user,omitempty"`
	Repository string        `json:"repository,omitempty"`
	Tags       []string      `json:"tags,omitempty"`
	Digest     digest.Digest `json:"digest,omitempty"`
	Member     string        `json:"member,omitempty"`
	Role       policy.Role   `json:"role,omitempty"`
	// From is the repository from which a push was copied, if the viewer may pull there.
	From string `json:"from,omitempty"`
}

// teamActivityPage is the tab Activity.
type teamActivityPage struct {
	*TeamActivity
	Header TeamHeader    `json:"-"`
	Rows   []activityRow `json:"-"`
}

func (h *Handler) teamActivity(r *route.Request) (*route.Page, error) {
	t, header, err := h.visibleTeam(r, "activity")
	if err != nil {
		return nil, err
	}
	if !header.showsActivity() {
		return nil, route.NewProblem(http.StatusForbidden, "Only leads and administrators see a team's activity, with a password or a sign-in, and not while the team is suspended.")
	}
	v := &teamActivityPage{Header: header}
	if r.WantsJSON() {
		v.TeamActivity = h.readActivity(r.Viewer, t, shownEvents)
	} else {
		v.TeamActivity = h.readActivity(r.Viewer, t, moreEvents) // Several events can share a row.
		rows := describeActivity(t.Name, v.Events)
		v.Rows = rows[:min(len(rows), shownEvents)]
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
	return isRobotOf(t.Name, r.For)
}

func (h *Handler) readActivity(viewer *access.Viewer, t *teams.Team, limit int) *TeamActivity {
	a := &TeamActivity{Machine: h.opt.Machine, Events: []TeamEvent{}}
	// Each record of the team has its name, as a team, in a namespace, or in a robot's name.
	err := h.opt.AuditLog.Mentioning(t.Name, func(r access.Record) bool {
		if isActivityOf(t, r) {
			e := TeamEvent{Time: r.Time, Action: r.Action, User: r.User, Repository: r.Repository, Tags: r.Tags, Digest: r.Digest, Member: r.For, Role: r.Role}
			if r.From != "" && viewer.MayPull(r.From) {
				e.From = r.From
			}
			a.Events = append(a.Events, e)
		}
		return len(a.Events) < limit
	})
	switch {
	case errors.Is(err, access.ErrNoAuditFile):
		a.Notices.Add("There is no audit log to show. An administrator can set log.audit to the name of a file.")
		return a
	case errors.Is(err, access.ErrAuditLimit):
		a.Notices.Add("Only the newest 8 MiB of the audit log were read.")
	default:
		h.noteUnread(&a.Notices, "The audit log", err)
	}
	if h.opt.SharedStorage {
		a.Notices.Add("Requests that other machines have served are missing, because every machine keeps its own audit log.")
	}
	return a
}
