package cluster

import "slices"

// isExcluded reports whether this member is leaving or rejoining, or whether the cluster refuses it
// as removed or as a clone. Such a member must not fall back to stale reads of its local data when
// it has no quorum, because the cluster has stopped sending it changes, or will stop soon.
func (c *Cluster) isExcluded() bool {
	self, watched := c.Self(), c.Watched()
	return self.Leaving || self.Replaces != 0 || watched != nil && (watched.Removed || watched.Clone)
}

// isReachable reports whether another member accepted the latest connection attempt and answered
// the latest status request.
func (c *Cluster) isReachable(id uint64) bool {
	if c.network.Err(id) != nil {
		return false
	}
	watched := c.Watched()
	return watched != nil && slices.ContainsFunc(watched.Machines, func(m State) bool { return m.ID == ID(id) && m.Error == "" })
}
