// Package envtest keeps the caller's environment from changing the results of tests.
package envtest

import (
	"os"
	"regexp"
	"strings"
)

var settings = regexp.MustCompile(`^(OTEL|AWS|REGISTRY)_|^ELLIPTICS_REGISTRY_(URL|GUARD_BROWSERS|COMPOSE_PORT)$|^(?i:(http|https|all|no)_proxy)$`)

// DisableState makes the state directory unwritable for this process and its children, so that
// "serve" neither leaves a marker file in the user's home nor finds one from an earlier run.
func DisableState() { _ = os.Setenv("XDG_STATE_HOME", os.DevNull) }

// Clear removes the variables that configure the registry, its traces, S3 clients, and proxies.
// Call it from TestMain, but not in a child process whose variables a test has set.
// It also calls DisableState.
func Clear() {
	DisableState()
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if settings.MatchString(name) {
			_ = os.Unsetenv(name)
		}
	}
}
