// Package local implements kv.Store on the embedded Elliptics node, for a registry whose images are
// in one local directory. It calls the node directly and bypasses the wire protocol. Other clients,
// such as tools, can be connected to the node at the same time. They see the changes to each record
// in the same order as this store does.
package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/lag"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// KV is a kv.Store on a group of an embedded node.
type KV struct {
	*kv.Spaces
	node  *node.Node
	group uint32
	opt   Options
	late  error // the cause with which a call's context is canceled after Options.Timeout
	calls calls
	trace kv.Tracer // nil without tracing
}

// Options configure a KV.
type Options struct {
	Namespace string // the Elliptics namespace of all keys
	// Timeout is the time limit for each call to the node, without the time for which the process
	// lags (see package lag). The default is 5 s.
	Timeout time.Duration
	// NoChecksum disables the checksums of the node.
	NoChecksum bool
}

const defaultTimeout = 5 * time.Second

var (
	_ kv.Store       = (*KV)(nil)
	_ kv.Batcher     = (*KV)(nil)
	_ kv.Deferrer    = (*KV)(nil)
	_ kv.LocalWriter = (*KV)(nil)
	_ kv.Watcher     = (*KV)(nil)
)

// New returns a store for one group of the node. The node must have exactly one backend for that
// group. The store does not need to be closed.
func New(n *node.Node, group uint32, opt Options) *KV {
	if opt.Timeout == 0 {
		opt.Timeout = defaultTimeout
	}
	s := &KV{node: n, group: group, opt: opt, late: fmt.Errorf("%w: waited %v", wire.ErrTimeout, opt.Timeout)}
	s.Spaces = kv.NewSpaces(s.Groups(), s.tryWrite)
	return s
}

// Trace sets the tracer for all calls. It must be called before the store is used.
func (s *KV) Trace(t kv.Tracer) { s.trace = t }

func (s *KV) Groups() []uint32 { return []uint32{s.group} }

// ID implements kv.Store.
func (s *KV) ID(key string) wire.ID { return wire.HashID(s.opt.Namespace, key) }

func (s *KV) Read(ctx context.Context, _ uint32, key string, offset, size uint64) (kv.Value, error) {
	// Skip the node's checksums for a partial read of a chunk, because package quorum verifies the
	// checksums of the chunk's blocks itself.
	return s.read(ctx, key, s.ID(key), offset, size, size > 0 && format.IsChunk(key))
}

// Salvage implements kv.Store.
func (s *KV) Salvage(ctx context.Context, _ uint32, key string, offset, size uint64) (kv.Value, error) {
	return s.read(ctx, key, s.ID(key), offset, size, true)
}

// ReadUnverified returns all data of a record without verifying its checksums.
func (s *KV) ReadUnverified(ctx context.Context, id wire.ID) (kv.Value, error) {
	return s.read(ctx, "", id, 0, 0, true)
}

// ReadID implements kv.Store.
func (s *KV) ReadID(ctx context.Context, _ uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	return s.read(ctx, "", id, offset, size, kv.IsSalvaging(ctx))
}

func (s *KV) read(ctx context.Context, key string, id wire.ID, offset, size uint64, raw bool) (v kv.Value, err error) {
	c := s.begin(ctx, "read", key, id)
	defer func() { err = c.end(err) }()
	io := wire.IOAttr{ID: id, Offset: offset, Size: size, Flags: s.flags(raw)}
	data, free, err := s.node.ReadCached(s.group, &io)
	if errors.Is(err, node.ErrNotCached) {
		read := s.node.Read
		if kv.DeferralOf(ctx) != nil {
			read = nodelink.Of(s.node).ReadNewest
		}
		data, free, err = read(c.limit(), s.group, &io)
	}
	switch {
	case err != nil:
		return v, err
	case io.TotalSize == 0: // An empty record marks a key that was moved to another node or dropped by ForgetID.
		free()
		return v, wire.ErrNotFound
	}
	return kv.NewValue(data, io.TotalSize, free), nil
}

// Revisions implements kv.Watcher.
func (s *KV) Revisions(ctx context.Context, _ uint32, keys []string) ([]uint64, error) {
	revisions := make([]uint64, len(keys))
	if kv.DeferralOf(ctx) != nil {
		return revisions, nil
	}
	for i, key := range keys {
		revisions[i] = nodelink.Of(s.node).Revision(s.group, s.ID(key))
	}
	return revisions, nil
}

func (s *KV) flags(raw bool) wire.IOFlags {
	if raw || s.opt.NoChecksum {
		return wire.IONoChecksum
	}
	return 0
}

func (s *KV) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	w.Data = [][]byte{slices.Concat(w.Data...)} // Copy, because a stalled disk may use the data after Write returns.
	wait, err := s.WriteLocal(ctx, group, key, w, func() {})
	if err != nil {
		return err
	}
	return wait(ctx)
}

// WriteLocal implements kv.LocalWriter.
func (s *KV) WriteLocal(ctx context.Context, _ uint32, key string, w kv.Write, done func()) (wait func(context.Context) error, err error) {
	io := wire.IOAttr{ID: s.ID(key), Timestamp: kv.WireTime(w.Timestamp), UserFlags: w.Flags, Flags: s.flags(w.Append)}
	if w.Append {
		io.Flags |= wire.IOAppend
	}
	if w.IfNotNewer {
		io.Flags |= wire.IOCASTimestamp
	}
	if w.IfSum != nil {
		io.Flags |= wire.IOCompareAndSwap
		io.Parent = *w.IfSum
	}
	c := s.begin(ctx, "write", key, io.ID)
	end := func(err error) error {
		s.Wrote(ctx, s.group, w.Data, err)
		return c.end(err)
	}
	write := s.node.Write
	if kv.DeferralOf(ctx) != nil {
		write = nodelink.Of(s.node).WriteDeferred
	}
	stored, err := write(c.limit(), s.group, reserve(ctx), io, w.Data, done)
	if err != nil {
		return nil, end(err)
	}
	return func(ctx context.Context) error {
		if kv.DeferralOf(ctx) != nil {
			return end(nil)
		}
		ctx, cancel := lag.WithTimeout(ctx, s.opt.Timeout, s.late)
		defer cancel()
		return end(stored(ctx))
	}, nil
}

// reserve returns the flags that let a write use reserved disk space, if ctx allows that.
func reserve(ctx context.Context) (flags wire.Flags) {
	if kv.UsesReserve(ctx) {
		flags |= wire.FlagUseReserve
	}
	if kv.Reclaims(ctx) {
		flags |= wire.FlagReclaim
	}
	return flags
}

func (s *KV) Remove(ctx context.Context, _ uint32, key string) error {
	id := s.ID(key)
	c := s.begin(ctx, "remove", key, id)
	return c.end(s.node.Remove(c.limit(), s.group, id))
}

// OpenLocal implements kv.Store.
func (s *KV) OpenLocal(ctx context.Context, _ uint32, key string, _ int) (io.ReaderAt, error) {
	id := s.ID(key)
	c := s.begin(ctx, "read", key, id)
	r, err := s.node.OpenRecord(c.limit(), s.group, id)
	return r, c.end(err)
}

// Scan implements kv.Store.
func (s *KV) Scan(ctx context.Context, _ uint32, ids kv.Range, _ kv.MissingNodes, f func(kv.RecordInfo) error) error {
	return s.node.Scan(ctx, s.group, ids.First, ids.Last, func(r *wire.IOAttr) error {
		if r.RecordFlags&wire.RecordUncommitted != 0 {
			return nil
		}
		return f(kv.RecordInfo{ID: r.ID, Timestamp: kv.TimestampOf(r.Timestamp), Flags: r.UserFlags, Size: r.TotalSize})
	})
}

// ForgetID implements kv.Store. It must not delete a version that is newer than ts, but Elliptics
// has no conditional removal. It therefore overwrites the record with an empty one, on the
// condition that the record is not newer.
func (s *KV) ForgetID(ctx context.Context, _ uint32, id wire.ID, ts format.Timestamp) error {
	c := s.begin(ctx, "forget", "", id)
	return c.end(s.put(c.limit(), reserve(ctx), wire.IOAttr{
		ID: id, Timestamp: kv.WireTime(ts), UserFlags: format.FlagsMoved,
		Flags: wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite | wire.IOCASTimestamp,
	}))
}

// put writes a record and waits until it is stored.
func (s *KV) put(ctx context.Context, flags wire.Flags, io wire.IOAttr, data ...[]byte) error {
	wait, err := s.node.Write(ctx, s.group, flags, io, data, func() {})
	if err != nil {
		return err
	}
	return wait(ctx)
}

func (s *KV) tryWrite(ctx context.Context, _ uint32, size int64) error {
	ctx, cancel := lag.WithTimeout(ctx, s.opt.Timeout, context.DeadlineExceeded)
	defer cancel()
	id := s.ID(kv.ProbeKey)
	err := s.put(ctx, 0, wire.IOAttr{ID: id}, make([]byte, size))
	if err == nil {
		_ = s.node.Remove(ctx, s.group, id) // If this fails, the next probe overwrites the record.
	}
	return err
}

// Properties implements kv.Store.
func (*KV) Properties() kv.Properties { return kv.Properties{OrderedBatches: true} }
