package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// maxSkew is how much the clock of a machine may differ from those of most others. The times of
	// tags, retention, and garbage collection follow from it.
	maxSkew       = time.Minute
	clockInterval = 15 * time.Second
)

// watchClock compares the clock of this machine with those of the others, and takes no changes here while most
// of them have another time.
func (c *Cluster) watchClock() {
	for pause(c.life, c.clockPause()) == nil {
		skew, err := c.skew(c.life)
		c.mu.Lock()
		was := c.clock
		c.clock = skew
		c.mu.Unlock()
		c.store.Refuse(err)
		if err != nil && was == 0 {
			c.log.Error(err.Error())
		}
	}
}

// clockPause is short until the others have been asked once.
func (c *Cluster) clockPause() time.Duration {
	if time.Since(c.started) < clockInterval {
		return askTimeout
	}
	return clockInterval
}

// skew returns by how much the clock of this machine is ahead of those of most machines with a vote, or 0 if that is
// less than maxSkew.
func (c *Cluster) skew(ctx context.Context) (time.Duration, error) {
	r := c.known()
	var mu sync.Mutex
	var all sync.WaitGroup
	var others []time.Duration // by which this one is ahead
	for _, m := range r.Members {
		all.Go(func() {
			asked := c.cfg.now()
			s, err := c.stateOf(ctx, m)
			mu.Lock()
			defer mu.Unlock()
			if err != nil || !s.Votes {
				return
			}
			if ahead := asked.Add(c.cfg.now().Sub(asked) / 2).Sub(s.Time); ahead.Abs() > maxSkew {
				others = append(others, ahead)
			}
		})
	}
	all.Wait()
	if len(others) <= len(c.store.Member().Status().Voters)/2 {
		return 0, nil
	}
	ahead := others[0].Round(time.Second)
	return ahead, fmt.Errorf("this machine takes no changes: its clock is %s most others; set it", describeSkew(ahead))
}

func describeSkew(ahead time.Duration) string {
	if ahead < 0 {
		return fmt.Sprint(-ahead, " behind")
	}
	return fmt.Sprint(ahead, " ahead of")
}
