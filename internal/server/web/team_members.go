package web

import (
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// maxSuggestions limits the names that a form suggests. Any other name can still be typed.
const maxSuggestions = 5000

// suggestMembers returns the sorted names that a form offers as new members. An administrator gets
// everybody, and others get only the members of their own teams, whom they can see anyway.
func (h *Handler) suggestMembers(r *route.Request, present []ops.TeamMember, notices *display.Notices) []string {
	current, err := h.readTeams(r.Context())
	if err != nil {
		h.noteUnread(notices, "The teams", err)
		return nil
	}
	known := make(map[string]bool)
	for _, name := range h.visibleUsers(r, current, notices) {
		known[name] = true
	}
	for _, m := range present {
		delete(known, m.Name)
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(known)), tokens.IsAnyRobot)
	return names[:min(len(names), maxSuggestions)]
}

// visibleUsers may return a name several times.
func (h *Handler) visibleUsers(r *route.Request, current *teams.Snapshot, notices *display.Notices) (names []string) {
	for _, t := range current.All() {
		if r.Viewer.MaySeeTeam(t.Team) {
			names = slices.AppendSeq(names, maps.Keys(t.Members))
		}
	}
	if !r.Viewer.Admin {
		return names
	}
	ofIssuers, err := h.peopleReader().IssuerUsers(r.Context(), current)
	h.noteUnread(notices, "The owners of tokens", err)
	return slices.AppendSeq(append(names, ofIssuers...), maps.Keys(h.knownUsers(r.Context(), notices)))
}

// signInIssuers returns the issuers through which people sign in, unlike those of CI jobs.
func (h *Handler) signInIssuers(r *route.Request) (names people.Issuers) {
	for _, provider := range h.opt.Sessions.Providers(r.Request) {
		names = append(names, provider.Name)
	}
	return names
}

// withoutSignIn returns the members who could sign in through an issuer, but have no recorded
// sign-in. The registry cannot ask the issuer, so this is the only sign of a mistyped name.
func (h *Handler) withoutSignIn(r *route.Request, members []ops.TeamMember) map[string]bool {
	issuers := h.signInIssuers(r)
	isUnseen := make([]bool, len(members))
	var g errgroup.Group
	g.SetLimit(reports.ReadsAtOnce)
	for i, m := range members {
		if issuers.HasUser(m.Name) {
			g.Go(func() error {
				isUnseen[i] = !h.opt.Tokens.HasSignedIn(r.Context(), m.Name)
				return nil
			})
		}
	}
	_ = g.Wait()
	unseen := make(map[string]bool)
	for i, m := range members {
		unseen[m.Name] = isUnseen[i]
	}
	return unseen
}

// TokensOf returns the tokens of one of the team's robots.
func (v *TeamMembers) TokensOf(robot string) []ops.Token {
	return slices.DeleteFunc(slices.Clone(v.Tokens), func(t ops.Token) bool { return t.For != robot })
}

// TokensCreatedBy returns the tokens that the removal of a member revokes.
func (v *TeamMembers) TokensCreatedBy(member string) people.RobotTokens {
	return people.RobotTokens(v.Tokens).CreatedBy(member)
}
