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
	kv.KeysOnly
	User int // selects the registry's entry in Sim.Priority

	sim     *Sim
	dead    bool
	onWrite func(ctx context.Context, key string, w kv.Write)
}

// Client returns the kv.Store for one registry. Its requests are scheduled with the priority
// Sim.Priority[user], unless their context comes from WithUser. If onWrite is not nil, it is called
// before each write is sent. Calls of onWrite never overlap.
func (s *Sim) Client(user int, onWrite func(ctx context.Context, key string, w kv.Write)) *Client {
	return &Client{sim: s, User: user, onWrite: onWrite}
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

// sender returns the index in Sim.Priority for a request: the ID from WithUser if ctx has one, and
// c.User otherwise.
func (c *Client) sender(ctx context.Context) int {
	if who, ok := ctx.Value(whoKey{}).(int); ok {
		return who
	}
	return c.User
}

// WaitTurn implements quorum.Sequencer. It blocks until Sim.RunUntilBlocked wakes this sender.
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

// do sends requests to a group, waits until each one is answered or abandoned, and sets their
// errors.
func (c *Client) do(ctx context.Context, group uint32, requests ...*request) {
	s, who := c.sim, c.sender(ctx)
	s.mu.Lock()
	for _, r := range requests {
		r.client = c
		r.who = who
		r.group = int(group) - 1
		r.done = make(chan error, 1)
		if c.dead {
			r.err = ErrKilled
		}
	}
	if c.dead {
		s.mu.Unlock()
		return
	}
	s.arrived = append(s.arrived, requests...)
	s.mu.Unlock()
	s.Signal()
	timeout := time.NewTimer(Timeout)
	defer timeout.Stop()
	for i, r := range requests {
		select {
		case r.err = <-r.done:
		case <-timeout.C:
			s.abandon(requests[i:], errTimedOut)
			return
		case <-ctx.Done():
			s.abandon(requests[i:], context.Cause(ctx))
			return
		}
	}
}

// abandon fails the requests that have no answer yet. An abandoned write may still be executed
// later.
func (s *Sim) abandon(requests []*request, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range requests {
		if len(r.done) > 0 {
			r.err = <-r.done
			continue
		}
		r.err = cause
		if i := slices.Index(s.pending, r); i >= 0 {
			s.pending = slices.Delete(s.pending, i, i+1)
			if !r.read {
				s.late = append(s.late, r)
			}
		}
		s.arrived = slices.DeleteFunc(s.arrived, func(o *request) bool { return o == r })
	}
}

// readRequest returns a request that stores its result in v.
func readRequest(key string, offset, size uint64, v *kv.Value) *request {
	return &request{op: "read", key: key, read: true, run: func(m Values) error {
		data, total, err := m.Read(key, offset, size)
		*v = kv.NewValue(data, total, nil) // safe without a copy, because stored bytes are never modified
		return err
	}}
}

// writeRequest calls onWrite, and returns the request for a write.
func (c *Client) writeRequest(ctx context.Context, key string, w kv.Write) *request {
	if c.onWrite != nil {
		c.sim.Locked(func() { c.onWrite(ctx, key, w) })
	}
	data := slices.Concat(w.Data...)
	r := &request{op: "write", key: key, data: data, run: func(m Values) error { return m.Write(key, data, w) }}
	if w.Append {
		r.op = "append"
	}
	if c.sim.Trace != nil {
		r.detail = describeWrite(data, w.Append)
	}
	return r
}

// Read implements kv.Store.
func (c *Client) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v kv.Value, err error) {
	r := readRequest(key, offset, size, &v)
	c.do(ctx, group, r)
	return v, r.err
}

// Write implements kv.Store.
func (c *Client) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	r := c.writeRequest(ctx, key, w)
	c.do(ctx, group, r)
	return r.err
}

// Remove implements kv.Store.
func (c *Client) Remove(ctx context.Context, group uint32, key string) error {
	r := &request{op: "remove", key: key, run: func(m Values) error { return m.Remove(key) }}
	c.do(ctx, group, r)
	return r.err
}

// Batch implements kv.Batcher. Each part is scheduled as a request of its own.
func (c *Client) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	requests := make([]*request, len(parts))
	for i := range parts {
		if p := &parts[i]; p.Write != nil {
			requests[i] = c.writeRequest(ctx, p.Key, *p.Write)
		} else {
			requests[i] = readRequest(p.Key, p.Offset, p.Size, &p.Value)
		}
	}
	c.do(ctx, group, requests...)
	for i, r := range requests {
		parts[i].Err = r.err
	}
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
