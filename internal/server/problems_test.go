package server_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
)

func TestFailedReloadIsAProblem(t *testing.T) {
	t.Parallel()
	settings := configFile{elliptics: "embedded: " + t.TempDir()}.load(t)
	r := run(t, settings)
	status := problemtest.Registry{URL: r.url}
	require.Empty(t, status.Status(t).Problems)

	valid, err := os.ReadFile(settings.File)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(settings.File, append(valid, "signatures: [{file: missing.pub}]\n"...), 0o600))
	require.Error(t, r.Reload())
	status.Rehearse(t, "config-reload-failed", func(p problem.Problem) {
		require.Contains(t, p.Cause, "missing.pub")
		require.NoError(t, os.WriteFile(settings.File, valid, 0o600))
		require.NoError(t, r.Reload())
	})
}
