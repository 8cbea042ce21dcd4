package servecmd

import (
	"os"

	"github.com/elliptics-registry/elliptics-registry/internal/base/container"
)

// inContainer reports whether the server runs in Docker, in Podman, in a Kubernetes pod, or as
// process 1. The last two cover the runtimes that leave no file in the container.
func inContainer() bool {
	return container.Inside() || os.Getpid() == 1 || os.Getenv("KUBERNETES_SERVICE_HOST") != ""
}
