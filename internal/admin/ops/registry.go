package ops

import (
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// These are the operations on the registry's problems and configuration.
var (
	Status      = Query[None, problem.Status]{"status"}
	Dismiss     = Op[DismissRequest, Dismissal]{"dismiss"}
	CheckAccess = Query[CheckAccessRequest, AccessCheck]{"commands/check-access"}
	// Plan responds with a plan.Plan, which belongs to a higher layer.
	Plan = Op[PlanRequest, any]{"plan"}
)

// DismissRequest dismisses a problem, or undoes that.
type DismissRequest struct {
	ID   string `json:"id" param:"required"`
	Undo bool   `json:"undo,omitempty"`
}

// Dismissal is the result of Dismiss.
type Dismissal struct {
	Changed bool `json:"changed"` // false if the problem was already in the requested state
}

// CheckAccessRequest requires the admin permission, unless the user is the login's own and has no
// groups.
type CheckAccessRequest struct {
	User       string   `query:"user"`
	Groups     []string `query:"group"`
	Repository string   `query:"repository"`
}

// AccessCheck is what a user may do in a repository.
type AccessCheck struct {
	Decisions []policy.Decision `json:"decisions"`
	Warnings  []string          `json:"warnings,omitempty"`
}

// PlanRequest holds a proposed configuration.
type PlanRequest struct {
	Configuration string `json:"configuration" param:"required"`
	// Files holds the public keys. Each has its configuration key in its first line.
	Files []string `json:"files,omitempty" param:"verbatim"`
}
