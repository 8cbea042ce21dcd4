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
	answered := c.cfg.now()
	var skews []time.Duration
	for _, m := range s.Machines {
		ahead := certainSkew(requested, answered, m.Time)
		if m.Votes && !m.Time.IsZero() && ahead.Abs() > maxSkew {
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

// certainSkew returns how far the local clock is at least ahead of a remote one, or behind it if
// the result is negative. The remote clock was read at any moment between the two local readings,
// which are far apart if this process was frozen or its clock was set meanwhile.
func certainSkew(requested, answered, remote time.Time) time.Duration {
	before, after := requested.Sub(remote), answered.Sub(remote)
	switch {
	case before > 0 && after > 0:
		return min(before, after)
	case before < 0 && after < 0:
		return max(before, after)
	}
	return 0
}

func describeSkew(ahead time.Duration) string {
	if ahead < 0 {
		return fmt.Sprint(-ahead, " behind the majority")
	}
	return fmt.Sprint(ahead, " ahead of the majority")
}
