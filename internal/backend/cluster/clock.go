package cluster

import (
	"fmt"
	"slices"
	"time"
)

// maxSkew is how far the clock of a member may differ from the clocks of the majority. The limit is
// needed because tag timestamps, retention, and garbage collection depend on the clocks.
const maxSkew = time.Minute

// checkClock returns an error if this member's clock differs by more than maxSkew from the clocks
// of a majority of the voters. It takes the voters' times from s. requested is the local time at
// which the caller began to collect s.
func (c *Cluster) checkClock(s *Status, requested time.Time) (refusal error) {
	// Assume that the voters read their clocks halfway through the collection of s. That can be
	// wrong by a few seconds, which is negligible compared with maxSkew.
	now := requested.Add(c.cfg.now().Sub(requested) / 2)
	var skews []time.Duration
	for _, m := range s.Machines {
		if ahead := now.Sub(m.Time); m.Votes && !m.Time.IsZero() && ahead.Abs() > maxSkew {
			skews = append(skews, ahead)
		}
	}
	var skew time.Duration
	if len(skews) > len(s.names(func(m *State) bool { return m.Votes }))/2 {
		skew = slices.Min(skews).Round(time.Second)
		refusal = fmt.Errorf("this machine refuses writes because its clock is %s; set the clock", describeSkew(skew))
	}
	c.mu.Lock()
	was := c.clockSkew
	c.clockSkew = skew
	c.mu.Unlock()
	if refusal != nil && was == 0 {
		c.log.Error(refusal.Error())
	}
	return refusal
}

func describeSkew(ahead time.Duration) string {
	if ahead < 0 {
		return fmt.Sprint(-ahead, " behind the majority")
	}
	return fmt.Sprint(ahead, " ahead of the majority")
}
