package ops

import (
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// These are the operations on the environments that report their running images.
var (
	Environments  = Query[None, *running.EnvironmentList]{"running"}
	ReportRunning = Op[RunningReport, *running.Receipt]{"running/report"}
	// ConfirmEnvironment confirms that a much shorter report is complete. Until then, the registry
	// counts the omitted images as running.
	ConfirmEnvironment = Op[EnvironmentRequest, *running.Release]{"running/confirm"}
	RemoveEnvironment  = Op[EnvironmentRequest, *running.Release]{"running/remove"}
)

// RunningReport replaces the list of the images that run in an environment.
type RunningReport struct {
	Environment string   `json:"environment" param:"required"`
	Images      []string `json:"images" param:"required,verbatim"`
	Hosts       []string `json:"hosts,omitempty" param:"verbatim"` // names of this registry in Images
	Coverage    string   `json:"coverage,omitempty"`               // "complete", the default, or "partial"
}

// EnvironmentRequest names an environment.
type EnvironmentRequest struct {
	Environment string `json:"environment" param:"required"`
}
