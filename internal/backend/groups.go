package backend

import (
	"context"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// GroupsError is returned when at least one of the configured groups has no connected node.
type GroupsError struct {
	Groups      []uint32
	Need        int      // the number of groups that a write must reach (the quorum)
	Of          int      // the number of configured groups
	Unreachable []string // known nodes that are unreachable, and may serve the missing groups
}

func (e *GroupsError) Error() string {
	groups := strings.Trim(strings.Join(strings.Fields(fmt.Sprint(e.Groups)), ", "), "[]")
	s := fmt.Sprintf("no node has group %s of storage.%s.groups", groups, config.Name)
	if len(e.Unreachable) > 0 {
		s = fmt.Sprintf("no node that can be reached has group %s of storage.%s.groups (unreachable: %s)", groups, config.Name, strings.Join(e.Unreachable, ", "))
	}
	if left := e.Of - len(e.Groups); left >= e.Need {
		return fmt.Sprintf("%s: writes get %d copies instead of %d", s, left, e.Of)
	}
	return fmt.Sprintf("%s: %d of %d are needed, so that nothing can be stored", s, e.Need, e.Of)
}

// MissingGroups lists the configured groups that no connected node serves. It sends no requests.
func (s *Storage) MissingGroups() (groups []uint32) {
	for _, g := range s.Parameters.Groups {
		if len(s.Client.Backends(g)) == 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// CheckGroups returns a *GroupsError if there is a configured group that no node serves. It waits
// until the client has tried every known node or ctx is done. If no node is reachable at all, it
// returns the connection error instead.
func (s *Storage) CheckGroups(ctx context.Context) error {
	if err := s.Client.Settle(ctx); err != nil {
		return err
	}
	missing := s.MissingGroups()
	if len(missing) == 0 {
		return nil
	}
	all := len(s.Parameters.Groups)
	e := &GroupsError{Groups: missing, Need: all/2 + 1, Of: all}
	for _, r := range s.Client.Remotes() {
		if r.Connections == 0 {
			e.Unreachable = append(e.Unreachable, r.Address)
		}
	}
	return e
}
