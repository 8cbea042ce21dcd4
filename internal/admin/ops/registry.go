package ops

import (
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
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
	ID   string `json:"id" param:"required"` // the ID from the problem's remedy
	Undo bool   `json:"undo,omitempty"`      // makes it a problem again
}

// Dismissal describes the outcome of dismissing a problem.
type Dismissal struct {
	Changed bool `json:"changed"` // false if the problem was already in the requested state
}

// CheckAccessRequest requires the admin permission, unless the user is the login's own and has no
// groups. With a Reference, it requires the pull permission, and the user may also be anonymous.
type CheckAccessRequest struct {
	User       string   `query:"user"`
	Groups     []string `query:"group"`
	Repository string   `query:"repository"`
	Reference  string   `query:"reference"` // an optional tag or digest
}

// AccessCheck describes what a user may do in a repository.
type AccessCheck struct {
	Decisions []policy.Decision `json:"decisions"`
	// Present if the request names an image, and the access rules let the user pull it.
	Verdict  *pullrules.PullVerdict `json:"verdict,omitempty"`
	Warnings []string               `json:"warnings,omitempty"`
}

// PlanRequest holds a proposed configuration.
type PlanRequest struct {
	Configuration string `json:"configuration" param:"required"` // a YAML document with only the sections policy and signatures
	// The public keys and certificates that the registry has not loaded. The first line of each
	// entry is a configuration key, such as signatures[0].file, and the rest is the file's content.
	Files []string `json:"files,omitempty" param:"verbatim"`
}
