package backend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// UnreachableError names the nodes that a tool cannot connect to.
type UnreachableError struct {
	Nodes  []string // the addresses of the unreachable nodes
	Causes []string // why each node is unreachable, in the order of Nodes
}

// maxNamed is the maximum number of nodes that the error message names.
const maxNamed = 5

func (e *UnreachableError) Error() string {
	var list []string
	for i, node := range e.Nodes {
		if i == maxNamed {
			list = append(list, fmt.Sprintf("%d more", len(e.Nodes)-i))
			break
		}
		list = append(list, node+" ("+e.Causes[i]+")")
	}
	return "no connection to " + strings.Join(list, ", ")
}

// Unwrap returns elliptics.ErrNoRoute.
func (e *UnreachableError) Unwrap() error { return elliptics.ErrNoRoute }

// Unreachable returns an *UnreachableError that names the known nodes to which the client has no
// connection. It returns nil if every known node is connected.
func (s *Storage) Unreachable() error {
	e := &UnreachableError{}
	for _, r := range s.Client.Remotes() {
		if r.Connections > 0 {
			continue
		}
		cause := r.Err
		for next := errors.Unwrap(cause); next != nil; next = errors.Unwrap(cause) {
			// Use the innermost error, because the outer errors only repeat the address.
			cause = next
		}
		if cause == nil {
			cause = errors.New("no answer yet")
		}
		e.Nodes, e.Causes = append(e.Nodes, r.Address), append(e.Causes, cause.Error())
	}
	if len(e.Nodes) == 0 {
		return nil
	}
	return e
}

// Explain returns the error that a command should print in place of err. If err was caused by
// unreachable nodes, the result names those nodes and advises starting them. If it was caused by
// this machine not taking part in its cluster, the result says how to fix that. Any other error is
// returned unchanged.
func (s *Storage) Explain(err error) error {
	// kv.ErrDegraded is deliberately not in this list, because its message already has a remedy.
	// The advice to start the nodes could even be wrong for it: a node that is down may have left
	// its group permanently.
	unavailable := errors.As(err, new(*quorum.Error)) || errors.Is(err, quorum.ErrGroupUnavailable) || errors.Is(err, elliptics.ErrNoRoute) || errors.Is(err, elliptics.ErrConnectionReset)
	if down := s.Unreachable(); unavailable && down != nil {
		return startNodes(down)
	}
	if dir := s.Parameters.Embedded; (unavailable || errors.Is(err, elliptics.ErrTimeout)) && !errors.Is(err, context.Canceled) && dir != "" && s.Node == nil && cluster.Belongs(dir) {
		if status, failed := (cluster.Control{Dir: dir}).Status(context.Background()); failed == nil {
			return cmp.Or(status.CheckSelf(), err)
		}
	}
	return err
}

func startNodes(down error) error {
	return fmt.Errorf("%w; start the nodes that are down and try again", down)
}

const (
	// toolTimeout limits how long a command waits for connections to the storage nodes.
	toolTimeout = 30 * time.Second
	// restartTimeout is how long a command keeps trying while every node refuses connections, in
	// case the nodes are restarting.
	restartTimeout = 3 * time.Second
)

// WaitForTool waits until all groups are reachable, or until the client has tried to connect to
// every node. It fails unless a majority of the groups is reachable.
func (s *Storage) WaitForTool(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	go func() {
		tick := time.NewTicker(restartTimeout / 30)
		defer tick.Stop()
		for refused := time.Now(); time.Since(refused) < restartTimeout; {
			if !s.allRefuse() {
				refused = time.Now()
			}
			select {
			case <-tick.C:
			case <-wait.Done():
				return
			}
		}
		cancel()
	}()
	groups := s.Parameters.Groups
	err := s.Client.Wait(wait, groups...)
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	if err == nil && len(groups)-len(s.MissingGroups()) > len(groups)/2 {
		return nil
	}
	if down := s.Unreachable(); down != nil {
		return startNodes(down)
	}
	if err == nil {
		err = s.CheckGroups(ctx)
	}
	return err
}

// allRefuse reports whether the client has tried to connect to every node, and has failed for all
// of them.
func (s *Storage) allRefuse() bool {
	for _, r := range s.Client.Remotes() {
		if r.Connections > 0 || r.Err == nil {
			return false
		}
	}
	return true
}
