package elliptics

import (
	"context"
	"fmt"
	"slices"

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

// Batch sends several operations to the backend that WithBackend has selected, waits for all
// replies, and stores the result of each operation in its Op. The server executes the operations
// independently, in any order. Batch writes all requests to the socket together, so use it only for
// small records.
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

// BulkBatch is like Batch, but sends a batch of more than 256 reads as BULK_READ, which costs the
// server much less. Use it only with the nodes of package node, because dnet_ioserv may report a
// damaged record of a BULK_READ as missing.
func (s *Session) BulkBatch(ctx context.Context, ops []Op) {
	if len(s.groups) == 0 || !s.readInBulk(ctx, ops) {
		s.Batch(ctx, ops)
	}
}

// maxPipelined is the largest number of reads that BulkBatch sends as separate requests. For a
// short batch, separate requests finish sooner than a BULK_READ, because the server executes them
// in parallel.
const maxPipelined = 256

// readInBulk tries to execute a batch with BULK_READ. If it returns false, the caller must send
// each operation as a separate request.
//
// BULK_READ is used only if the session has a backend, and the batch has more than maxPipelined
// reads and no writes. readInBulk also returns false if a read fails with an error other than
// ErrNotFound, because the reply does not say which key failed.
func (s *Session) readInBulk(ctx context.Context, ops []Op) bool {
	if len(ops) <= maxPipelined || s.backend == nil || slices.ContainsFunc(ops, func(op Op) bool { return op.Write != nil }) {
		return false
	}
	// The server's index is sorted by key, so reading in that order is fastest.
	sorted := make([]*Op, len(ops))
	for i := range ops {
		sorted[i] = &ops[i]
	}
	slices.SortFunc(sorted, func(a, b *Op) int { return a.Key.Compare(b.Key) })
	// The server executes each BULK_READ on one CPU, so send two of them at once.
	half := len(sorted) / 2
	first := make(chan bool)
	go func() { first <- s.readSorted(ctx, sorted[:half]) }()
	second := s.readSorted(ctx, sorted[half:])
	if <-first && second {
		return true
	}
	for _, op := range sorted {
		op.Record, op.Err = nil, nil
	}
	return false
}

// readSorted sends one BULK_READ for readInBulk, and reports whether every read has a result.
func (s *Session) readSorted(ctx context.Context, sorted []*Op) bool {
	attr := wire.IOAttr{Flags: s.ioFlags, Size: uint64(len(sorted)) * wire.IOAttrSize}
	list := make([]byte, 0, attr.Size)
	for _, op := range sorted {
		item := wire.IOAttr{ID: op.Key, Flags: s.ioFlags, Offset: op.Offset, Size: op.Size}
		list = item.Append(list)
	}
	group := s.groups[0]
	answer, err := s.request(ctx, "bulk read", group, wire.Header{ID: sorted[0].Key, Command: wire.CmdBulkRead}, &attr, [][]byte{list})
	if err != nil {
		return false
	}
	defer answer.free()
	if !answersInOrder(answer.packets, sorted) {
		release(answer.packets)
		return false
	}
	for i, op := range sorted {
		if p := &answer.packets[i]; p.header.Status == wire.OK {
			op.Record, op.Err = p.read(group, op.Key, op.Size)
		} else {
			op.Record, op.Err = nil, p.replyError("read", group, op.Key, p.header.Status)
		}
	}
	return true
}

// answersInOrder reports whether the reply to a BULK_READ matches the reads. The reply must have
// one packet for each read, in the same order, followed by an acknowledgement. The packet for a
// read must either hold the requested record or report ErrNotFound.
func answersInOrder(packets []packet, reads []*Op) bool {
	if len(packets) != len(reads)+1 {
		return false
	}
	for i, op := range reads {
		p := &packets[i]
		found := p.header.Status == wire.OK && p.attr.ID == op.Key
		if !found && p.header.Status != wire.ErrNotFound {
			return false
		}
	}
	return true
}

func (o *Op) name() string {
	if o.Write != nil {
		return "write"
	}
	return "read"
}
