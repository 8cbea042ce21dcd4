package web

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// menuEntry is a link in the header, or a tab below it.
type menuEntry struct {
	Title   string
	Path    string // relative to /ui/
	Current bool
	Tabs    []menuEntry // the pages of a section, if it has several
}

// menuPage is a page that the menu can offer.
type menuPage struct {
	id          string // the value of page.Section
	title, path string
	offered     bool // the page is of use to the viewer
}

// menu returns the sections of the header. Each leads to the first page that it offers the viewer.
func (h *Handler) menu(v *access.Viewer, current string) []menuEntry {
	administration := "Administration"
	if !v.Admin {
		administration = "Access"
	}
	hasLogin := v.Name != ""
	isVisitor := v.Users && !hasLogin
	sections := []menuEntry{
		section("Repositories", current, []menuPage{{"repositories", "Repositories", "", true}}),
		section("Cache", current, []menuPage{{"cache", "Cache", "cache", h.offersCache(v)}}),
		section("Teams", current, []menuPage{{"teams", "Teams", "teams", hasLogin && h.accessRules().HasTeams()}}),
		section("Security", current, []menuPage{
			{"vulnerabilities", "Vulnerabilities", "vulnerabilities", h.seenScans.Load()},
			{"refusals", "Refused pulls", "refusals", h.hasPullRules()},
			{"exceptions", "Exceptions", "exceptions", h.hasPullRules() && hasLogin},
			{"waiting", "Delayed tags", "waiting", h.opt.Waiting != nil},
			{"blocked", "Blocked images", "blocked", v.Admin},
		}),
		section("Storage", current, []menuPage{
			{"space", "Space", "space", true},
			{"deleted", "Deleted", "deleted", v.Why == "" && (!isVisitor || route.HasPermission(access.Delete)(v))},
		}),
		section(administration, current, []menuPage{
			{"status", "Status", "status", v.Admin && h.opt.Status != nil},
			{"people", "People", "people", v.MayAudit() && hasLogin},
			{"access", "Tokens", "access", hasLogin},
			{"password", "Password", "access?view=password", v.HasAccount},
			{"rules", "Rules", "access?view=rules", v.Admin && hasLogin},
			{"audit", "Audit log", "access?view=audit", v.MayAudit() && hasLogin},
			{"running", "Environments", "running", v.Admin && h.seenEnvironments.Load()},
		}),
	}
	return slices.DeleteFunc(sections, func(s menuEntry) bool { return s.Title == "" })
}

// section returns the entry for a group of pages, or the zero value if it offers none.
func section(title, current string, pages []menuPage) (s menuEntry) {
	var tabs []menuEntry
	for _, p := range pages {
		if p.offered || p.id == current {
			tabs = append(tabs, menuEntry{Title: p.title, Path: p.path, Current: p.id == current})
			s.Current = s.Current || p.id == current
		}
	}
	if len(tabs) > 0 {
		s.Title, s.Path = title, tabs[0].Path
	}
	if len(tabs) > 1 {
		s.Tabs = tabs
	}
	return s
}
