package web

import "net/http"

// status lists the problems of the registry. Only administrators may see the page, because a
// problem can name any repository, token, or machine.
func (h *Handler) status(r *request) (*page, error) {
	switch {
	case h.opt.Status == nil:
		return nil, notFound("There is no such page.")
	case !r.viewer.Admin:
		return nil, &Problem{http.StatusForbidden, "This page requires the admin permission."}
	}
	status := h.opt.Status(r.Context())
	return &page{Title: "Status", Section: "status", template: "status.html", view: &status}, nil
}
