package cluster

import "slices"

// isExcluded reports whether this member must not serve stale reads because the cluster no longer
// sends it changes, or soon will not.
func (c *Cluster) isExcluded() bool {
	self, watched := c.Self(), c.Watched()
	return self.Leaving || self.Replaces != 0 || watched != nil && (watched.Removed || watched.Clone)
}

// isReachable reports whether another member accepted the last connection and answered the last survey.
func (c *Cluster) isReachable(id uint64) bool {
	if c.network.Err(id) != nil {
		return false
	}
	watched := c.Watched()
	return watched != nil && slices.ContainsFunc(watched.Machines, func(m State) bool { return m.ID == ID(id) && m.Error == "" })
}
