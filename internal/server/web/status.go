package web

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

type statusPage struct {
	problem.Status
	Storage *Cluster `json:"-"`

	hasCachePage bool
}

// problemPages holds the page that helps with a problem, by the start of the problem's code.
var problemPages = map[string]menuEntry{
	"quota-":                  {Title: "Space", Path: "space"},
	"storage-full":            {Title: "Space", Path: "space"},
	"storage-nearly-full":     {Title: "Space", Path: "space"},
	"token-":                  {Title: "Tokens", Path: "access"},
	"requests-refused":        {Title: "Audit log", Path: "access?q=denied"},
	"pull-rule-":              {Title: "Refused pulls", Path: "refusals"},
	"mirror-delay-":           {Title: "Delayed tags", Path: "waiting"},
	"mirror-image-vanished":   {Title: "Cache", Path: "cache"},
	"mirror-upstream-failing": {Title: "Cache", Path: "cache"},
	"running-":                {Title: "Environments", Path: "running"},
}

// PageFor returns the page that helps with a problem, or nil.
func (v *statusPage) PageFor(code string) *menuEntry {
	for prefix, entry := range problemPages {
		exists := entry.Path != "cache" || v.hasCachePage
		if exists && strings.HasPrefix(code, prefix) {
			return &entry
		}
	}
	return nil
}

// status lists the problems of the registry. Only administrators may see the page, because a
// problem can name any repository, token, or machine.
func (h *Handler) status(r *route.Request) (*route.Page, error) {
	switch {
	case h.opt.Status == nil:
		return nil, route.ErrUnknownRoute
	case !r.Viewer.Admin && r.Viewer.Name == "" && r.Header.Get("Authorization") == "":
		return nil, route.NewProblem(http.StatusForbidden, "This page requires the admin permission. The request has no login.").WithCode(apicode.NoLogin)
	case !r.Viewer.Admin:
		return nil, route.NewProblem(http.StatusForbidden, "This page requires the admin permission.")
	}
	// The checks continue after the timeout, and the status names those that have not finished.
	timeout := 2 * listWait
	if r.WantsFullResult() {
		timeout = route.Timeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	status := h.opt.Status(ctx)
	unfinished := ctx.Err() != nil && slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Code == problem.Incomplete.Code })
	v := &statusPage{Status: status, hasCachePage: len(h.opt.CachePage.Upstreams) > 0}
	if h.opt.Cluster != nil && !r.WantsJSON() {
		v.Storage = new(h.opt.Cluster(r.Context()))
	}
	return &route.Page{Title: "Status", Section: "status", Template: "status.html", View: v, Unfinished: unfinished}, nil
}
