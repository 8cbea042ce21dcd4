package servecmd

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNodeAddress(t *testing.T) {
	for given, want := range map[string]string{
		"": "", "1025": "127.0.0.1:1025", "0.0.0.0": "0.0.0.0:1025", "localhost": "localhost:1025", "::1": "[::1]:1025",
		"[::1]": "[::1]:1025", "10.0.0.1:1": "10.0.0.1:1", ":1": ":1", "localhost:0": "localhost:0",
		"10.0.0.1:1025:2": "10.0.0.1:1025", "[::1]:1025:10": "[::1]:1025",
	} {
		got, err := nodeAddress(given)
		require.NoError(t, err, given)
		require.Equal(t, want, got, given)
	}
}
