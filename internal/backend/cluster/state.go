package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

var errAnother = errors.New("another machine answers")

// State is what a machine of a cluster says of itself.
type State struct {
	ID       ID        `json:"id"`
	Name     string    `json:"name"`
	Leads    bool      `json:"leads,omitempty"`
	Votes    bool      `json:"votes,omitempty"`
	Applied  uint64    `json:"applied"`
	Time     time.Time `json:"time"`
	Clock    string    `json:"clock,omitempty"`       // how wrong it is, if that matters
	Complete bool      `json:"complete"`              // it has all content
	Done     float64   `json:"done"`                  // part of the content that was compared
	Left     float64   `json:"secondsLeft,omitempty"` // until it is complete, as far as that is known
	Full     bool      `json:"full,omitempty"`        // its disk has refused a write
	Secrets  int       `json:"secrets,omitempty"`     // how many it knows
	Leaving  bool      `json:"leaving,omitempty"`
	Waits    string    `json:"waits,omitempty"`
	Missed   []ID      `json:"missed,omitempty"` // machines that lack something, and do not know it yet
	Error    string    `json:"error,omitempty"`  // why it takes part in nothing
	Failed   bool      `json:"failed,omitempty"` // it is running, but its storage has failed; see Error

	ReadErrors uint64            `json:"readErrors,omitempty"` // of its disk, since the start
	Settings   map[string]string `json:"settings,omitempty"`   // see CompareSettings
	Differs    []string          `json:"differs,omitempty"`    // names of the settings that differ from the majority
}

// diskFails reports whether the machine cannot store changes, or cannot read much of what it has stored.
func (m *State) diskFails() bool { return m.Failed || m.ReadErrors >= replicated.FailingDisk }

// Self returns the state of this machine, and asks nobody.
func (c *Cluster) Self() State {
	own := c.hello.Load().Member
	r := c.known()
	s := State{ID: own, Time: c.cfg.now(), Secrets: c.keys.Len()}
	if m := r.find(own); m != nil {
		s.Name, s.Leaving = shown(m.Name), m.Leaving
	}
	if settings := c.settings.Load(); settings != nil {
		s.Settings = *settings
	}
	c.mu.Lock()
	s.Waits = c.waits.now
	if c.clock != 0 {
		s.Clock = describeSkew(c.clock) + " most others"
	}
	c.mu.Unlock()
	select {
	case <-c.ready:
	default:
		return s
	}
	status, progress := c.store.Member().Status(), c.store.Progress()
	s.ReadErrors = c.store.ReadErrors()
	s.Leads, s.Applied, s.Full = status.IsLeader, status.Applied, len(c.store.Full()) > 0
	for _, id := range status.Voters {
		s.Votes = s.Votes || id == uint64(own)
	}
	s.Complete, s.Done, s.Left = progress.Complete, progress.Done, progress.Left.Round(time.Second).Seconds()
	for _, id := range c.store.Missed() {
		s.Missed = append(s.Missed, ID(id))
	}
	if err := c.store.Failure(); err != nil {
		s.Error, s.Failed, s.Complete = err.Error(), true, false
		s.Full = s.Full || errors.Is(err, wire.ErrNoSpace)
		s.Leads = false
	}
	return s
}

// stateOf asks a machine for its state.
func (c *Cluster) stateOf(ctx context.Context, m member) (s State, err error) {
	if m.ID == c.hello.Load().Member {
		return c.Self(), nil
	}
	if err = c.get(ctx, m.Name, statePath, nil, &s); err == nil && s.ID != m.ID {
		c.client.Close() // the name may be corrected meanwhile
		err = errAnother
	}
	return s, err
}
