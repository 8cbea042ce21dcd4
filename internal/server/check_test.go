package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
)

// Commands such as a container's health check share the configuration of "serve --mirror", but do
// not see its upstreams.
func TestOnlyTheServerNeedsUpstreams(t *testing.T) {
	t.Setenv("REGISTRY_MIRROR_SPACE", "50GiB")
	s, err := config.Default(t.TempDir())
	require.NoError(t, err)
	require.ErrorContains(t, server.Check(s), "nothing is mirrored")

	s, err = config.LoadCache("", t.TempDir(), []string{"hub.test"})
	require.NoError(t, err)
	require.NoError(t, server.Check(s))
}
