package web

import (
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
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
}

// Newest returns the events that the page shows at once.
func (a *TeamActivity) Newest() []TeamEvent { return a.Events[:min(len(a.Events), teamRows)] }

// Earlier returns the events that follow Newest.
func (a *TeamActivity) Earlier() []TeamEvent { return a.Events[len(a.Newest()):] }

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

func (h *Handler) readActivity(t *teams.Team) *TeamActivity {
	a := &TeamActivity{Machine: h.opt.Machine, Events: []TeamEvent{}}
	// Each record of the team has its name, as a team, in a namespace, or in a robot's name.
	err := h.opt.AuditLog.Mentioning(t.Name, func(r access.Record) bool {
		if isActivityOf(t, r) {
			a.Events = append(a.Events, TeamEvent{
				Time: r.Time, Action: r.Action, User: r.User, Repository: r.Repository, Tags: r.Tags, Digest: r.Digest, Member: r.For, Role: r.Role,
			})
		}
		return len(a.Events) < shownEvents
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
