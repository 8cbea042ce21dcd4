package local

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestListenAddress(t *testing.T) {
	for given, want := range map[string]string{"5000": "127.0.0.1:5000", ":5000": ":5000", "0.0.0.0:80": "0.0.0.0:80", "[::1]:0": "[::1]:0"} {
		got, err := ListenAddress(given)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, bad := range []string{"localhost", "70000", "::1", "-1"} {
		_, err := ListenAddress(bad)
		require.ErrorContains(t, err, "--listen: bad value")
	}
}
