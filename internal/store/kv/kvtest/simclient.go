package kvtest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Client is the kv.Store of one registry in a Sim.
type Client struct {
	ID int // selects the registry's entry in Sim.Priority

	sim     *Sim
	dead    bool
	onWrite func(ctx context.Context, key string, w kv.Write)
}

// Client returns the kv.Store for one registry. The parameter "id" selects the registry's priority, unless WithUser
// overrides it. If the callback onWrite is not nil, it is called before each write is sent. Calls of onWrite never
// overlap.
func (s *Sim) Client(id int, onWrite func(ctx context.Context, key string, w kv.Write)) *Client {
	return &Client{sim: s, ID: id, onWrite: onWrite}
}

type whoKey struct{}

// WithUser returns a context whose requests are scheduled with the priority Sim.Priority[id].
func WithUser(ctx context.Context, id int) context.Context {
	return context.WithValue(ctx, whoKey{}, id)
}

// Groups implements kv.Store.
func (c *Client) Groups() (ids []uint32) {
	for _, g := range c.sim.Groups {
		ids = append(ids, g.ID)
	}
	return ids
}

// sender returns the ID whose priority applies to a request.
func (c *Client) sender(ctx context.Context) int {
	if who, ok := ctx.Value(whoKey{}).(int); ok {
		return who
	}
	return c.ID
}

// WaitTurn implements kv.Sequencer. It blocks until Sim.RunUntilBlocked wakes this sender.
func (c *Client) WaitTurn(ctx context.Context) {
	s, who := c.sim, c.sender(ctx)
	s.mu.Lock()
	if c.dead {
		s.mu.Unlock()
		return
	}
	turn, ok := s.turns[who]
	if !ok {
		turn = make(chan struct{})
		s.turns[who] = turn
	}
	s.mu.Unlock()
	s.Signal()
	<-turn
}

func (c *Client) do(ctx context.Context, group uint32, op, key, detail string, data []byte, run func(m Values) error) error {
	s := c.sim
	r := &request{client: c, who: c.sender(ctx), group: int(group) - 1, op: op, key: key, data: data, detail: detail, run: run, read: op == "read", done: make(chan error, 1)}
	s.mu.Lock()
	if c.dead {
		s.mu.Unlock()
		return ErrKilled
	}
	s.arrived = append(s.arrived, r)
	s.mu.Unlock()
	s.Signal()
	timeout := time.NewTimer(Timeout)
	defer timeout.Stop()
	var err error
	select {
	case err := <-r.done:
		return err
	case <-timeout.C:
		err = errTimedOut
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.pending, r); i >= 0 {
		s.pending = slices.Delete(s.pending, i, i+1)
		if !r.read {
			s.late = append(s.late, r)
		}
	}
	s.arrived = slices.DeleteFunc(s.arrived, func(o *request) bool { return o == r })
	return err
}

// Read implements kv.Store.
func (c *Client) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v kv.Value, err error) {
	err = c.do(ctx, group, "read", key, "", nil, func(m Values) error {
		data, total, err := m.read(key, offset, size)
		v = kv.NewValue(data, total, nil) // safe without a copy, because stored bytes are never modified
		return err
	})
	return v, err
}

// Write implements kv.Store.
func (c *Client) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	op, detail := "write", ""
	if w.Append {
		op = "append"
	}
	if c.onWrite != nil {
		c.sim.Locked(func() { c.onWrite(ctx, key, w) })
	}
	data := slices.Concat(w.Data...)
	if c.sim.Trace != nil {
		detail = describeWrite(data, w.Append)
	}
	return c.do(ctx, group, op, key, detail, data, func(m Values) error { return m.write(key, data, w) })
}

// Remove implements kv.Store.
func (c *Client) Remove(ctx context.Context, group uint32, key string) error {
	return c.do(ctx, group, "remove", key, "", nil, func(m Values) error { return m.remove(key) })
}

// describeWrite describes a write for the trace.
func describeWrite(data []byte, log bool) (s string) {
	if !log {
		if rec, err := format.DecodeRecord("", data); err == nil {
			return fmt.Sprintf(" state %d @%d", rec.State, rec.Timestamp)
		}
		return ""
	}
	format.EachEntry(data, func(e format.LogEntry, _ []byte) {
		s += fmt.Sprintf(" %s %s @%d", [...]string{"", "LINK", "UNLINK", "FENCE", "CLEAR", "UP"}[e.Type], e.Name, e.Timestamp)
	})
	format.EachListEntry(data, func(e format.ListEntry, _ []byte) {
		s += fmt.Sprintf(" %s %s @%d", [...]string{"", "NAME", "ADD", "DROP", "FENCE"}[e.Type], e.Name, e.Timestamp)
	})
	return s
}
