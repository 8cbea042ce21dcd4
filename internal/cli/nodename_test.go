package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

func TestNodeName(t *testing.T) {
	spellings := map[string][]string{
		"127.0.0.1:1025:2": {"127.0.0.1:1025"},
		"::1:1025:10":      {"[::1]:1025", "[::1]:1025:10"},
		"db1:1025:2":       {"db1:1025"},
		"db2:1025":         {"db2:1025:2"},
		"db2:1025:10":      nil,
		"unix:/run/node":   nil,
	}
	var nodes []elliptics.RemoteStatus
	for name := range spellings {
		nodes = append(nodes, elliptics.RemoteStatus{Address: name})
	}
	for name, others := range spellings {
		for _, address := range append(others, name) {
			require.Equal(t, name, NodeName(nodes, address), address)
		}
	}
	for _, unknown := range []string{"db1:1026", "db1:1025:10", "db3:1025", "db1", "unix:/other", ""} {
		require.Equal(t, unknown, NodeName(nodes, unknown))
	}
}
