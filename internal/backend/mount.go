package backend

import "github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"

// HasDeadMount reports whether the embedded node has lost its quorum, because the mount of its open
// files has died. It can block on a network mount.
func (s *Storage) HasDeadMount() bool {
	if s.Node == nil {
		return false
	}
	groups := len(s.store.Groups().IDs)
	dead := nodelink.Of(s.Node).DeadMounts()
	return dead > 0 && groups-dead <= groups/2
}
