package imagehost_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
)

func TestNoHostLeadsToDockerHub(t *testing.T) {
	for host, want := range map[string]string{
		"registry": "registry:443", "registry:5000": "registry:5000", "r.example.com": "r.example.com", "localhost": "localhost", "[::1]": "[::1]",
	} {
		require.Equal(t, want, imagehost.Of("https", host))
		require.True(t, imagehost.AreSame("https", host, want))
	}
	require.Equal(t, "nas:80", imagehost.Of("http", "nas"))
	require.False(t, imagehost.AreSame("https", "nas", "nas:80"))
}
