package api

import (
	"net"
	"time"
)

// Helm and ORAS read a manifest back during its push. These limits apply to recognizing that read.
const (
	readBackWindow  = 5 * time.Minute
	maxRecentPushes = 2000
)

// pushKey identifies a manifest together with the client that has pushed it.
type pushKey struct{ user, host, agent, image string }

func (c *call) pushKey() pushKey {
	host, _, _ := net.SplitHostPort(c.r.RemoteAddr)
	return pushKey{user: c.grant.User, host: host, agent: clip(c.r.UserAgent()), image: c.route.name + "@" + string(c.digest)}
}

func (c *call) expectReadBack() { c.h.recentPushes.Put(c.pushKey(), time.Now(), 1) }

// takeReadBack reports whether the client reads by digest what it has just pushed. That is true
// only once for each push, so that a pull right after it counts.
func (c *call) takeReadBack() bool {
	if c.tag != "" {
		return false
	}
	key := c.pushKey()
	pushed, _ := c.h.recentPushes.Get(key)
	if time.Since(pushed) > readBackWindow {
		return false
	}
	c.h.recentPushes.Put(key, time.Time{}, 1)
	return true
}
