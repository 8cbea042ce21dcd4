package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyAnUnusedEmbeddedNodeIsIdle(t *testing.T) {
	n := new(Node)
	require.False(t, n.monitor(0).Idle, "no registry has used the node")
	n.ownRequest.Store(clock() + int64(time.Hour))
	require.False(t, n.monitor(0).Idle, "the registry is busy")
	n.ownRequest.Store(clock() - int64(time.Hour))
	require.True(t, n.monitor(0).Idle)
	n.cfg.Listen = "127.0.0.1:1025"
	require.False(t, n.monitor(0).Idle, "other registries may use the node")
}
