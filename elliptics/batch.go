package elliptics

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Op is a read or a write of a Batch, and its result.
type Op struct {
	Key Key
	// Write is the write to perform. If it is nil, the operation reads up to Size bytes from
	// Offset, as Session.Read does.
	Write        *Write
	Offset, Size uint64

	Record *Record  // the result of a read
	Info   FileInfo // the result of a write
	Err    error
}

// Batch sends several operations to the backend that WithBackend has selected, and waits for all
// replies. It is meant for small records, because it writes all requests to the socket together.
// The server executes the operations independently, in any order. Batch stores the result of each
// operation in its Op.
func (s *Session) Batch(ctx context.Context, ops []Op) {
	if len(ops) == 0 {
		return
	}
	if len(s.groups) == 0 {
		for i := range ops {
			ops[i].Err = s.noGroups(ops[i].name(), ops[i].Key)
		}
		return
	}
	fail := func(op *Op, remote string, err error) {
		op.Err = &Error{Op: op.name(), Group: s.groups[0], Remote: remote, Key: op.Key, Err: err}
	}
	o, c, err := s.connection(s.groups[0], ops[0].Key)
	if s.backend == nil {
		err = fmt.Errorf("%w: a batch needs a session with a backend", wire.ErrNoRoute)
	}
	if err != nil {
		for i := range ops {
			s.client.logRequest(ctx, requestLog{op: ops[i].name(), key: ops[i].Key, group: s.groups[0], route: o}, err)
			fail(&ops[i], o.name(), err)
		}
		return
	}
	requests := make([]outgoing, len(ops))
	for i := range ops {
		r := &requests[i]
		if w := ops[i].Write; w != nil {
			h, attr := s.writeRequest(ops[i].Key, w)
			attr.Size = dataSize(w.Data)
			r.header = h
			r.attr = &attr
			r.data = w.Data
		} else {
			h, attr := s.readRequest(ops[i].Key, ops[i].Offset, ops[i].Size, s.ioFlags)
			r.header, r.attr = h, &attr
		}
		s.address(&r.header, s.groups[0], o)
	}
	stats := &o.remote.stats
	began := stats.begin(len(ops))
	c.sendAll(ctx, requests, s.timeout, func(i int, answer *call, err error) {
		op := &ops[i]
		stats.end(ctx, began, answer, err)
		if err == nil {
			err = answer.status()
		}
		s.client.logRequest(ctx, requestLog{op.name(), op.Key, s.groups[0], o, began}, err)
		if err != nil {
			fail(op, o.name(), err)
			return
		}
		p := answer.single()
		if op.Write != nil {
			op.Info, op.Err = p.written(s.groups[0], requests[i].attr)
		} else {
			op.Record, op.Err = p.read(s.groups[0], op.Key, op.Size)
		}
	})
}

func (o *Op) name() string {
	if o.Write != nil {
		return "write"
	}
	return "read"
}
