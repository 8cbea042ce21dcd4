package route

import (
	"fmt"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Audit records an action of the viewer in the audit log.
func (r *Request) Audit(record access.Record) {
	record.User = r.Viewer.Name
	r.router.opt.Audit(r.Request, record)
}

// AuditDenial records a refused action. It ignores a GET request, which only previews the action.
func (r *Request) AuditDenial(record access.Record, reason string) {
	if r.Method == http.MethodPost {
		record.Denied = true
		record.Reason = reason
		r.Audit(record)
	}
}

// Deny records a refused action, and returns a Problem with the status 403.
func (r *Request) Deny(record access.Record, reason string) error {
	r.AuditDenial(record, reason)
	return NewProblem(http.StatusForbidden, reason)
}

// RequireAdmin denies an action unless Viewer.MayAdminister is true.
func (r *Request) RequireAdmin(record access.Record) error {
	switch {
	case r.Viewer.MayAdminister():
		return nil
	case r.Viewer.Admin:
		return r.Deny(record, r.Viewer.WhyNoRelease)
	}
	return r.Deny(record, "This action requires the admin permission.")
}

// ErrHidden is the response for a repository that the viewer may not see, whether or not it exists.
var ErrHidden = NotFound("There is no repository of this name, or you may not see it.")

// CheckChange denies an action on a repository's images unless the viewer has its permissions. The
// action is access.Delete, access.ActionUndelete, or access.ActionPurge.
func (r *Request) CheckChange(action, repository string) error {
	v := r.Viewer
	if action == access.ActionUndelete {
		v = v.ForUndelete()
	}
	record := access.Record{Action: action, Repository: repository}
	switch {
	case images.CheckRepository(repository) != nil:
		return ErrHidden
	case !v.MayPull(repository):
		if !v.IsVisitor() { // Anonymous clients must not be able to fill the audit log.
			r.AuditDenial(record, "no rule permits it")
		}
		return ErrHidden
	case v.MayRestore(repository), action == access.Delete && v.MayDelete(repository):
		return nil
	case v.Why != "":
		return r.Deny(record, v.Why)
	case v.DeletionDisabled:
		return r.Deny(record, "Deletion is disabled in this registry. An administrator can enable it with storage.delete.enabled.")
	case v.Name == "":
		return r.Deny(record, fmt.Sprintf("Sign in to %s images of %s.", action, repository))
	}
	missing := access.Delete
	if v.MayDelete(repository) {
		missing = access.Push
	}
	return r.Deny(record, fmt.Sprintf("You may not %s images of %s, because you lack the permission %s there.", action, repository, missing))
}
