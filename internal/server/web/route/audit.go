package route

import (
	"net/http"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
)

// Change describes an action of a user for the audit log, such as a deletion, a restore, or the
// upload of a scan result.
type Change struct {
	Action     string // such as "delete", "undelete", "purge", or "scan"
	User       string
	Repository string
	Tag        string        // "" for none
	Digest     digest.Digest // "" for a whole repository, or for a tag regardless of its digest
	Denied     string        // the reason for the denial, or ""
	Failure    string        // why a scan has no result, or ""
	Problem    string        // the ID of the problem that is dismissed, or ""
	// Environment names the environment whose list of running images the action changes, or is "".
	Environment string
	// Exception is the exception to a pull rule that the action approves or withdraws, or nil.
	Exception *exceptions.Exception
}

// Audit records a change, or its denial, in the audit log.
func (r *Request) Audit(change Change) { r.router.opt.Audit(r.Request, change) }

// RequireAdmin returns an error unless Viewer.MayAdminister is true. It records a denial of the
// change in the audit log.
func (r *Request) RequireAdmin(change Change) error {
	if r.Viewer.MayAdminister() {
		return nil
	}
	change.Denied = r.Viewer.WhyNoRelease
	if !r.Viewer.Admin {
		change.Denied = "This action requires the admin permission."
	}
	r.Audit(change)
	return NewProblem(http.StatusForbidden, change.Denied)
}

// Forbidden explains why the viewer may not perform an action that needs the permission to delete.
func Forbidden(r *Request, action string) error {
	switch {
	case r.Viewer.Why != "":
		return NewProblem(http.StatusForbidden, r.Viewer.Why)
	case r.Viewer.DeletionDisabled:
		return NewProblem(http.StatusForbidden, "Deletion is disabled in this registry. An administrator can enable it with storage.delete.enabled.")
	case r.Viewer.Name == "":
		return NewProblem(http.StatusForbidden, "Sign in to "+action+".")
	}
	return NewProblem(http.StatusForbidden, "You may not "+action+". Ask an administrator of this registry.")
}
