package web

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Access describes the tokens of the user and of the robots that the user manages. Administrators
// and auditors get all tokens and the audit log.
//
// For administrators, it also has the users, the rules, and the audit log. A browser gets each of
// these as a separate page.
type Access struct {
	// Tokens are the tokens of the viewer and of the robots that the viewer manages. An
	// administrator or an auditor gets all tokens.
	Tokens []ops.Token `json:"tokens"`
	// Filter selects the tokens that contain all of its words.
	Filter string `json:"filter,omitempty"`
	// Robots are the robots that the viewer manages.
	Robots    []ManagedRobots     `json:"robots,omitempty"`
	Directory *Directory          `json:"directory,omitempty"`
	Notices   display.Notices     `json:"notices,omitempty"` // says that some tokens could not be read
	Audit     []auditsearch.Event `json:"audit,omitempty"`   // newest first
	AuditSearch
	AuditCoverage *auditsearch.Coverage `json:"audit_coverage,omitempty"` // the period that the audit events cover
	AuditNotices  display.Notices       `json:"audit_notices,omitempty"`  // says what was cut or could not be read
	// MayCreate reports whether the viewer may create at least one kind of token: a personal token,
	// or a token for a robot.
	MayCreate bool `json:"may_create"`
	// The secret of a token that a form has just created.
	Secret  string     `json:"secret,omitempty"`
	For     string     `json:"for,omitempty"` // the owner of that token
	Created ShownToken `json:"-"`
}

// ManagedRobots describes a rule in policy.robots that names the user as a manager.
//
// It describes a rule in the setting policy.robots, which lets the viewer manage the tokens of the
// robot accounts whose names match Patterns.
type ManagedRobots struct {
	Rule     string   `json:"rule"`
	Patterns []string `json:"patterns"` // the names of the robots
	// The maximum lifetime of a token. Absent if there is no limit.
	MaxSeconds int64 `json:"max_seconds,omitempty"`
}

// Example returns a sample robot name for the page. It is the rule's first pattern with each
// wildcard replaced by "ci", so the rule usually covers it.
func (m ManagedRobots) Example() string {
	return strings.NewReplacer("**", "ci", "*", "ci").Replace(m.Patterns[0])
}

// MaxLifetime returns the maximum lifetime of a token as text for display.
func (m ManagedRobots) MaxLifetime() string {
	return policy.Days(time.Duration(m.MaxSeconds) * time.Second)
}

// Expiring returns the number of tokens that expire soon and need a rotation, which those of an
// issuer's users and jobs do not.
func (a *Access) Expiring() (n int) {
	for _, t := range a.Tokens {
		isRotated := isLocalName(t.For) || strings.HasPrefix(t.For, "robot:")
		if t.ExpiresSoon && isRotated {
			n++
		}
	}
	return n
}

// DefaultDays returns the token lifetime in days that the form preselects. That is 90 days, unless
// a rule in policy.robots sets a lower limit for one of the viewer's robots.
func (a *Access) DefaultDays() int {
	days := 90
	for _, m := range a.Robots {
		if m.MaxSeconds > 0 {
			days = min(days, max(int(m.MaxSeconds/(24*3600)), 1))
		}
	}
	return days
}

// DayChoices returns the lifetimes that the form offers.
func (a *Access) DayChoices() []int {
	return distinct.Sorted([]int{30, 90, 365, a.DefaultDays()})
}

// OffersRotation reports whether the page has a button with which the viewer rotates a token.
func (f *frame) OffersRotation(t ops.Token) bool {
	isOwn := t.For == f.Viewer.Name && isLocalName(t.For) && !t.Ended
	isOfRobot := strings.HasPrefix(t.For, "robot:") && !f.Viewer.NoRules
	return !f.Viewer.ByToken && (isOwn || isOfRobot)
}

func (h *Handler) access(r *route.Request) (*route.Page, error) {
	v := &Access{AuditSearch: auditSearchOf(r)}
	v.Rows = r.Rows(shownEvents, moreEvents)
	v.Filter = r.Query("filter")
	view := r.Choice("view", "", "audit", "rules", "password")
	wantsAudit := view == "audit" || v.Search+v.Since+v.Until != ""
	if wantsAudit {
		if err := h.requireLogin(r, "see the audit log"); err != nil {
			return nil, err
		}
	}
	switch {
	case r.WantsJSON() || h.opt.Tokens == nil:
	case v.Search != strings.TrimSpace(r.Query("q")): // Keep the secret out of the address bar.
		return &route.Page{Redirect: "access?" + v.URLQuery().Encode()}, nil
	case wantsAudit && r.Viewer.MayAudit():
		return &route.Page{Title: "Audit log", Section: "audit", Template: "audit.html", View: v}, h.readAudit(r, v, v.Search == "")
	case view == "rules" && r.Viewer.Admin:
		v.Directory = h.readDirectory(&v.Notices)
		h.addAccounts(r, v.Directory, &v.Notices)
		return &route.Page{Title: "Rules", Section: "rules", Template: "directory.html", View: v}, nil
	case view == "password" && r.Viewer.HasAccount:
		return (&PasswordForm{IsChange: true}).page(), nil
	}
	return h.accessPage(r, v)
}

func (h *Handler) accessPage(r *route.Request, v *Access) (*route.Page, error) {
	list, err := h.listTokens(r, func(owner string) bool { return r.Viewer.MayAudit() || r.Viewer.MayManage(owner) }, &v.Notices)
	if err != nil {
		return nil, err
	}
	v.Tokens = slices.DeleteFunc(list, func(t ops.Token) bool { return !matchesFilter(v.Filter, t.ID, t.Name, t.For, t.By) })
	for _, rule := range r.Viewer.Manages {
		v.Robots = append(v.Robots, ManagedRobots{Rule: rule.Name, Patterns: rule.Robots, MaxSeconds: int64(rule.Expires / time.Second)})
	}
	v.MayCreate = !r.Viewer.ByToken && (r.Viewer.Admin || len(v.Robots) > 0 || isLocalName(r.Viewer.Name))
	if r.Viewer.MayAudit() && r.WantsJSON() {
		v.Directory = h.readDirectory(&v.Notices)
		h.addAccounts(r, v.Directory, &v.Notices)
		if !r.Viewer.Admin {
			v.Directory.Groups, v.Directory.Rules = nil, nil
		}
		if err := h.readAudit(r, v, false); err != nil {
			return nil, err
		}
	}
	return &route.Page{Title: "Tokens", Section: "access", Template: "access.html", View: v}, nil
}

// listTokens returns the tokens of the selected owners. If only some cannot be read, it adds a
// notice.
func (h *Handler) listTokens(r *route.Request, selected func(owner string) bool, notices *display.Notices) ([]ops.Token, error) {
	if err := h.requireLogin(r, "see your tokens"); err != nil {
		return nil, err
	}
	list, err := h.tokensOf(r.Context(), selected)
	if err != nil && len(list) == 0 {
		return nil, err
	}
	h.noteUnread(notices, "Some tokens", err)
	return list, nil
}

// tokensOf is people.Operator.ListTokens, but also works in a registry without authentication.
func (h *Handler) tokensOf(ctx context.Context, selected func(owner string) bool) ([]ops.Token, error) {
	if h.opt.Tokens == nil {
		return nil, nil
	}
	return h.peopleReader().ListTokens(ctx, selected)
}
