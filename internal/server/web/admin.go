package web

import (
	"net/http"
	"net/url"
)

// This file has what the administrator's actions on environments and on the mirror share.

// MayAdminister reports whether the viewer may change environments, blocks, and delayed tags.
func (v *Viewer) MayAdminister() bool { return v.Admin && v.WhyNoRelease == "" }

// requireAdmin returns an error unless Viewer.MayAdminister is true. It records a denial of the
// change in the audit log.
func (r *request) requireAdmin(change Change) error {
	if r.viewer.MayAdminister() {
		return nil
	}
	change.Denied = r.viewer.WhyNoRelease
	if !r.viewer.Admin {
		change.Denied = "This action requires the admin permission."
	}
	r.audit(change)
	return newProblem(http.StatusForbidden, change.Denied)
}

// confirmed returns the response to a successful action. A JSON client gets the result, and a
// browser is sent to a page that shows the message.
func (h *Handler) confirmed(r *request, path, message string, result any) *page {
	if r.wantsJSON() {
		return &page{template: jsonOnly, view: result}
	}
	return h.redirect(r.Context(), path, url.Values{"done": {doneMessage}, "text": {message}})
}
