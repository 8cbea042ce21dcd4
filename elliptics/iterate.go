package elliptics

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// KeyRange is a range of keys, both ends included.
type KeyRange = wire.IDRange

// Iteration selects which records an iterator visits, and which of their fields the server sends.
// The zero Iteration selects all records, without their data.
type Iteration struct {
	// Keys are the key ranges to visit; empty means all keys.
	Keys []KeyRange
	// From and To are the inclusive bounds of the records' timestamps; zero means no bound.
	From, To Time
	// Data makes each Entry include the record's data.
	Data bool
	// NoMeta asks the server to omit timestamps and user flags. Servers of versions 2.26 and 3.0,
	// and the embedded node, ignore it and send them anyway.
	NoMeta bool
}

// Entry is a record returned by an iterator.
type Entry struct {
	Key         Key
	Timestamp   Time
	UserFlags   uint64
	Size        uint64 // the record's size in bytes
	RecordFlags uint64 // the record's flags; wire.RecordUncommitted marks an uncommitted record
	Data        []byte // set only if Iteration.Data is true; the caller may keep it
	Backend     BackendRef
	Iterated    uint64 // records of the backend visited so far
	Total       uint64 // total number of records in the backend
}

// BackendRef identifies a backend of a group.
type BackendRef struct {
	Group   uint32
	Remote  string // host:port:family of the node, as in RemoteStatus
	Backend uint32
}

func (b BackendRef) String() string {
	return fmt.Sprintf("backend %d of group %d at %s", b.Backend, b.Group, b.Remote)
}

// Backends lists the backends of a group on the nodes that are connected now. The client does not
// know the backends of nodes that it is not connected to.
func (c *Client) Backends(group uint32) []BackendRef {
	c.mu.Lock()
	defer c.mu.Unlock()
	var list []BackendRef
	for _, r := range c.remotes {
		if r.up == 0 {
			continue
		}
		first := len(list)
		for _, b := range r.backends {
			if b.Group == group {
				list = append(list, BackendRef{Group: group, Remote: r.name.String(), Backend: b.Backend})
			}
		}
		slices.SortFunc(list[first:], func(a, b BackendRef) int { return int(a.Backend) - int(b.Backend) })
	}
	return list
}

// Iterate visits all records of a group, one backend after the other. It ignores the groups of the
// session.
//
// The records of a backend arrive in storage order, and are not a snapshot. A record that is
// written during the iteration may be missing, and a record that is moved may appear twice. Iterate
// skips the backends of nodes that are not connected (see Client.Backends).
//
// If records cannot be read, Iterate yields an error in their place and continues. One error can
// stand for a single record, for the rest of a backend, or, if it is ErrNoRoute, for the whole
// group. If a record exceeds Config.MaxReply, the error comes with an Entry that has the record's
// Key and Size.
//
// Each backend is read over a separate connection. The client reads a record only when the caller's
// loop asks for it, so it holds one record in memory, and a slow loop makes the server wait. The
// session's timeout bounds the wait for each record. Leaving the loop or canceling ctx closes the
// connection, which stops the iterator on the server.
func (s *Session) Iterate(ctx context.Context, group uint32, it Iteration) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		backends := s.client.Backends(group)
		if len(backends) == 0 {
			err := s.client.routes.Load().noRoute()
			if s.client.ctx.Err() != nil {
				err = ErrClosed
			}
			yield(Entry{}, &Error{Op: "iterate", Group: group, Err: err})
			return
		}
		for _, b := range backends {
			for e, err := range s.IterateBackend(ctx, b, it) {
				if !yield(e, err) || err != nil && ctx.Err() != nil {
					return
				}
			}
		}
	}
}

// IterateBackend is Iterate for a single backend. Call it from several goroutines to read the
// backends of a group in parallel.
func (s *Session) IterateBackend(ctx context.Context, b BackendRef, it Iteration) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		fail := func(err error) {
			yield(Entry{Backend: b}, &Error{Op: "iterate", Group: b.Group, Remote: b.Remote, Err: fmt.Errorf("backend %d: %w", b.Backend, err)})
		}
		r := s.client.remote(b.Remote)
		if r == nil {
			fail(fmt.Errorf("%w: no such node", wire.ErrNoRoute))
			return
		}
		st, err := s.startIterator(ctx, r, b, it)
		if err != nil {
			fail(err)
			return
		}
		defer st.close()
		for {
			e, last, err := st.next()
			switch {
			case last && err == nil:
				return
			case last:
				fail(err)
				return
			case err != nil:
				err = &Error{Op: "iterate", Group: b.Group, Remote: b.Remote, Key: e.Key, Err: err}
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

// remote returns the node with the given address, or nil if it is unknown.
func (c *Client) remote(address string) *remote {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.remotes {
		if r.name.String() == address {
			return r
		}
	}
	return nil
}

// stream is a running iterator and its connection.
type stream struct {
	ctx     context.Context
	conn    *conn
	backend BackendRef
	timeout time.Duration
	trans   uint64
	limit   uint64
	close   func()
}

func (s *Session) startIterator(ctx context.Context, r *remote, b BackendRef, it Iteration) (*stream, error) {
	if err := s.client.ctx.Err(); err != nil {
		return nil, ErrClosed
	}
	ctx, cancel := context.WithCancelCause(ctx)
	unlink := context.AfterFunc(s.client.ctx, func() { cancel(ErrClosed) })
	c, _, err := r.connect(ctx)
	if err != nil {
		unlink()
		cancel(nil)
		return nil, streamError(ctx, err)
	}
	// Closing the connection interrupts a blocked read.
	stop := context.AfterFunc(ctx, func() { c.nc.Close() })
	st := &stream{
		ctx: ctx, conn: c, backend: b, timeout: s.timeout,
		trans: s.client.trans.Add(1), limit: uint64(s.client.cfg.MaxReply),
		close: func() {
			stop()
			unlink()
			c.nc.Close()
			cancel(nil)
		},
	}
	req := it.request()
	body := req.Append(nil)
	h := wire.Header{
		Group: b.Group, Command: wire.CmdIterator, Backend: int32(b.Backend), TraceID: s.traceID,
		Flags: s.flags | wire.FlagNeedAck | wire.FlagDirect | wire.FlagNoLock | wire.FlagDirectBackend,
		Trans: st.trans, Size: uint64(len(body)),
	}
	_ = c.nc.SetWriteDeadline(time.Now().Add(s.timeout))
	if _, err := c.nc.Write(append(h.Append(nil), body...)); err != nil {
		st.close()
		return nil, streamError(ctx, err)
	}
	return st, nil
}

func (it *Iteration) request() wire.IteratorRequest {
	req := wire.IteratorRequest{
		Action: wire.IteratorStart, Type: wire.IteratorNetwork,
		Begin: it.From, End: it.To, Ranges: it.Keys,
	}
	if it.To.IsZero() {
		req.End = wire.EndOfTime
	}
	for flag, set := range map[wire.IteratorFlags]bool{
		wire.IteratorData: it.Data, wire.IteratorNoMeta: it.NoMeta, wire.IteratorKeyRange: len(it.Keys) > 0,
		wire.IteratorTimeRange: !it.From.IsZero() || !it.To.IsZero(),
	} {
		if set {
			req.Flags |= flag
		}
	}
	return req
}

// streamError converts an error from reading or writing an iterator's connection into the error to
// report. If ctx has ended, the result is the context's cause. A wire.Status is kept, an expired
// deadline becomes ErrTimeout, and any other error becomes ErrConnectionReset.
func streamError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.As(err, new(wire.Status)):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w: %w", wire.ErrTimeout, err)
	}
	return lostError(err)
}

// next returns the next record. If the result last is true, the iteration is over, and a non-nil
// err says why it failed. If last is false, an error applies only to this record.
func (st *stream) next() (e Entry, last bool, err error) {
	var buf [wire.IteratorReplySize]byte
	for {
		if st.ctx.Err() != nil {
			return e, true, context.Cause(st.ctx)
		}
		h, err := st.header()
		if err != nil {
			return e, true, streamError(st.ctx, err)
		}
		if h.Flags&wire.FlagMore == 0 {
			return e, true, h.Status.Err()
		}
		if h.Status != wire.OK {
			return e, false, h.Status
		}
		if h.Size < wire.IteratorReplySize {
			return e, true, fmt.Errorf("%w: an iterator's reply has the invalid size of %d bytes", wire.ErrProtocol, h.Size)
		}
		if _, err := io.ReadFull(st.conn.br, buf[:]); err != nil {
			return e, true, streamError(st.ctx, err)
		}
		var rep wire.IteratorReply
		if err := rep.Decode(buf[:]); err != nil {
			return e, true, err
		}
		e = Entry{
			Key: rep.Key, Timestamp: rep.Timestamp, UserFlags: rep.UserFlags, Size: rep.Size,
			RecordFlags: rep.RecordFlags, Backend: st.backend, Iterated: rep.Iterated, Total: rep.Total,
		}
		data := h.Size - wire.IteratorReplySize
		if data > st.limit {
			if err := st.skip(data); err != nil {
				return e, true, streamError(st.ctx, err)
			}
			return e, false, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrTooLarge, data, st.limit)
		}
		if data > 0 {
			e.Data = make([]byte, data)
			if _, err := io.ReadFull(st, e.Data); err != nil {
				return e, true, streamError(st.ctx, err)
			}
		}
		if rep.Status == wire.IteratorKeepAlive {
			continue
		}
		return e, false, wire.Status(rep.Status).Err()
	}
}

// header returns the header of the iterator's next packet. It consumes any packets that do not
// belong to the iterator.
func (st *stream) header() (h wire.Header, err error) {
	var head [wire.HeaderSize]byte
	for {
		if _, err := io.ReadFull(st, head[:]); err != nil {
			return h, err
		}
		if err := h.Decode(head[:]); err != nil {
			return h, err
		}
		switch {
		case h.Flags&wire.FlagReply == 0:
			err = st.conn.push(&h)
		case h.Trans != st.trans || h.Status != wire.OK || h.Flags&wire.FlagMore == 0:
			err = st.skip(h.Size)
		}
		if err != nil {
			return h, err
		}
		if h.Flags&wire.FlagReply != 0 && h.Trans == st.trans {
			return h, nil
		}
	}
}

// Read reads the stream, and waits up to the timeout for its next bytes.
func (st *stream) Read(b []byte) (int, error) {
	_ = st.conn.nc.SetReadDeadline(time.Now().Add(st.timeout))
	return st.conn.br.Read(b)
}

// skip discards the next n bytes of the stream. It fails if n is implausibly large.
func (st *stream) skip(n uint64) error {
	if n/maxSkipFactor > st.limit {
		return fmt.Errorf("%w: the node announces a packet of %d bytes, which exceeds the limit", wire.ErrProtocol, n)
	}
	_, err := io.CopyN(io.Discard, st.conn.br, int64(n))
	return err
}
