package web

import (
	"context"
	"net/http"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// status lists the problems of the registry. Only administrators may see the page, because a
// problem can name any repository, token, or machine.
func (h *Handler) status(r *request) (*page, error) {
	switch {
	case h.opt.Status == nil:
		return nil, notFound("There is no such page.")
	case !r.viewer.Admin && r.viewer.Name == "" && r.Header.Get("Authorization") == "":
		return nil, &Problem{http.StatusForbidden, "This page requires the admin permission. The request has no login."}
	case !r.viewer.Admin:
		return nil, &Problem{http.StatusForbidden, "This page requires the admin permission."}
	}
	// The checks continue after the timeout, and the status names those that have not finished.
	timeout := 2 * listWait
	if r.wantsFullResult() {
		timeout = pageTimeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	status := h.opt.Status(ctx)
	unfinished := ctx.Err() != nil && slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Code == problem.Incomplete.Code })
	return &page{Title: "Status", Section: "status", template: "status.html", view: &status, Unfinished: unfinished}, nil
}
