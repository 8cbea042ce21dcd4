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
	// Letters, digits, and the characters . _ : @ / -
	Environment string   `json:"environment" param:"required" jsonschema:"maxLength=100"`
	Images      []string `json:"images" param:"required,verbatim"` // up to 20,000 references, such as registry.example.com/shop/app:1.4
	Hosts       []string `json:"hosts,omitempty" param:"verbatim"` // up to 100 further host names of this registry
	// The default is complete. The images that a partial report omits are kept until a
	// confirmation.
	Coverage string `json:"coverage,omitempty" jsonschema:"enum=complete,enum=partial"`
}

// EnvironmentRequest names an environment.
type EnvironmentRequest struct {
	Environment string `json:"environment" param:"required" jsonschema:"maxLength=100"`
}
