// Package container tells how the program was started in a container, so that its advice works on
// the host.
package container

import (
	"os"
	"strconv"
)

// ComposeExec is the host's command that runs the program in the container of compose.yaml.
const ComposeExec = "docker compose exec registry elliptics-registry"

// Inside reports whether the program runs in Docker or Podman.
func Inside() bool { return exists("/.dockerenv") || exists("/run/.containerenv") }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// ComposePort returns the host's port on which compose.yaml publishes the registry, or "" if the
// program was started in another way.
func ComposePort() string {
	port := os.Getenv("ELLIPTICS_REGISTRY_COMPOSE_PORT")
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return ""
	}
	return port
}
