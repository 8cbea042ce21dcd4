package backend

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// startKey names the volatile record in which a single server's node shows commands its start.
const startKey = "node:start"

// isSingleServer reports whether every write passes through one embedded node, and comes from the
// node's process or from a command. A node that listens on TCP may also serve other registries,
// whose requests outlive it. With several groups, a write that has reached only one of them can
// still spread after a restart.
func (s *Storage) isSingleServer() bool {
	p := s.Parameters
	if p.Embedded == "" || p.Listen != "" || len(s.groups.Groups()) != 1 {
		return false
	}
	return len(p.Cluster) == 0 && !cluster.Belongs(p.Embedded)
}

// publishStart returns the value of store.Options.NodeStart. If the node runs in this process, it
// has just started, and publishStart makes that time known to commands.
func (s *Storage) publishStart() func(context.Context) time.Time {
	if !s.isSingleServer() {
		return nil
	}
	if s.Node == nil {
		return s.readStart
	}
	start := time.Now()
	nodelink.Of(s.Node).SetVolatile(s.groups.ID(startKey), start.UTC().AppendFormat(nil, time.RFC3339Nano))
	return func(context.Context) time.Time { return start }
}

// readStart asks the node of another process for its start, and returns zero without an answer. The
// result is not cached, because a command reconnects to a node that has restarted.
func (s *Storage) readStart(ctx context.Context) time.Time {
	value, err := s.groups.Read(ctx, s.groups.Groups()[0], startKey, 0, 0)
	if err != nil {
		return time.Time{}
	}
	defer value.Release()
	start, _ := time.Parse(time.RFC3339Nano, string(value.Data)) // An error leaves it zero.
	return start
}
