package web

import (
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// teamSizes holds the sizes of the teams that have repositories, by name. It is nil if the sizes
// are unknown.
type teamSizes map[string]SpaceLine

// bytesOf returns nil if the size of a team is unknown.
func (s teamSizes) bytesOf(t ops.Team) *int64 {
	if s == nil || t.Suspended {
		return nil
	}
	return new(s[t.Name].Bytes)
}

// isVisibleIn returns a test for the names of the active teams that a viewer may see.
func (h *Handler) isVisibleIn(current *teams.Snapshot, viewer *access.Viewer) func(team string) bool {
	return func(name string) bool {
		t := current.Teams()[name]
		return h.accessRules().IsActive(t) && viewer.MaySeeTeam(t)
	}
}

// readTeamSizes returns the sizes of the selected teams, and when they were calculated. Even a JSON
// client gets no sizes while the first calculation runs, because commands need only the members.
func (h *Handler) readTeamSizes(r *route.Request, selected func(team string) bool, notices *display.Notices) (teamSizes, time.Time) {
	report := h.reports.Space.Get(r.Context(), listWait)
	if report.At.IsZero() {
		h.noteUnread(notices, "The sizes", report.Err)
		return nil, report.At
	}
	return h.sumByTeam(report.Value.Shares, selected), report.At
}

// addTeamSize adds the size to a team's overview. A cached size must not contradict the list of
// repositories below it, so it is recalculated, or else omitted, if it predates all of them.
func (h *Handler) addTeamSize(r *route.Request, v *TeamPage) {
	isShown := func(name string) bool { return name == v.Name && !v.Suspended }
	isOutdated := func(sizes teamSizes) bool {
		return sizes != nil && !v.Suspended && len(v.Repositories) > 0 && sizes[v.Name].Repositories == 0
	}
	sizes, calculated := h.readTeamSizes(r, isShown, &v.Notices)
	if isOutdated(sizes) {
		h.reports.Space.Expire(0)
		sizes, calculated = h.readTeamSizes(r, isShown, &v.Notices)
	}
	if !isOutdated(sizes) {
		v.Bytes = sizes.bytesOf(v.Team)
		v.Calculated = calculated
	}
}

// sumByTeam adds up the repositories of each selected team. Data that they share counts once.
func (h *Handler) sumByTeam(shares *usage.Shares, selected func(team string) bool) teamSizes {
	if !shares.Complete {
		return nil
	}
	rules := h.accessRules()
	var lines []SpaceLine
	lineOfTeam := make(map[string]int)
	lineOf := make([]int, len(shares.List))
	for i, s := range shares.List {
		lineOf[i] = -1
		name, ok := rules.TeamName(s.Repository)
		if !ok || !selected(name) {
			continue
		}
		if _, known := lineOfTeam[name]; !known {
			lineOfTeam[name] = len(lines)
			lines = append(lines, SpaceLine{Name: name, Unique: -1})
		}
		lineOf[i] = lineOfTeam[name]
		lines[lineOf[i]].Repositories++
	}
	sizes := make(teamSizes, len(lines))
	for i, size := range shares.By(lineOf, len(lines)) {
		lines[i].Bytes = size.Bytes
		sizes[lines[i].Name] = lines[i]
	}
	return sizes
}

// largestTeams returns the rows of the viewer's teams for the Space page.
func (h *Handler) largestTeams(r *route.Request, shares *usage.Shares, notices *display.Notices) []SpaceLine {
	if r.Viewer.IsVisitor() || !h.accessRules().HasTeams() {
		return nil
	}
	current, err := h.readTeams(r.Context())
	if err != nil {
		h.noteUnread(notices, "The teams", err)
		return nil
	}
	sizes := h.sumByTeam(shares, h.isVisibleIn(current, r.Viewer))
	return largest(slices.Collect(maps.Values(sizes)), "teams", notices)
}
