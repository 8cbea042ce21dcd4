package groups

import (
	"context"
	"iter"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ID implements kv.Store. The id of a key is the same in all groups.
func (s *KV) ID(key string) wire.ID { return s.sessions[s.groups[0]].Key(key) }

// Scan implements kv.Store.
func (s *KV) Scan(ctx context.Context, group uint32, r kv.Range, missing kv.MissingNodes, f func(kv.RecordInfo) error) error {
	it := elliptics.Iteration{Keys: []elliptics.KeyRange{{First: r.First, Last: r.Last}}}
	entries := s.sessions[group].Iterate(ctx, group, it)
	if missing == kv.RequireAllNodes {
		entries = s.placements[group].iterateAll(ctx, it)
	}
	for e, err := range entries {
		if err != nil {
			return err
		}
		if e.RecordFlags&wire.RecordUncommitted != 0 {
			continue
		}
		found := kv.RecordInfo{ID: e.Key, Timestamp: kv.TimestampOf(e.Timestamp), Flags: e.UserFlags, Size: e.Size}
		if err := f(found); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// iterateAll iterates over every known node of the group, and fails if one of them is missing.
func (p *placement) iterateAll(ctx context.Context, it elliptics.Iteration) iter.Seq2[elliptics.Entry, error] {
	return func(yield func(elliptics.Entry, error) bool) {
		v, err := p.view(ctx)
		if err == nil && (len(v.missing) > 0 || len(v.backends) == 0) {
			err = v.checkBalanced()
		}
		if err != nil {
			yield(elliptics.Entry{}, err)
			return
		}
		for _, ref := range v.backends {
			for e, err := range p.session.IterateBackend(ctx, ref, it) {
				if !yield(e, err) {
					return
				}
			}
		}
	}
}

// ReadID implements kv.Store.
func (s *KV) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	p := s.placements[group]
	v, err := p.viewForRead(ctx, id)
	if err != nil {
		return kv.Value{}, err
	}
	if !v.ownerOnly() {
		var val kv.Value
		err := p.retryOnDisconnect(ctx, v, func(v *view) error {
			var err error
			val, err = p.readNewest(ctx, v, id, offset, size)
			return err
		})
		return val, err
	}
	sess := s.sessions[group]
	if kv.IsSalvaging(ctx) {
		sess = s.raw[group]
	}
	return value(v.owner(sess, id).Read(ctx, id, offset, size))
}

// ForgetID implements kv.Store. It must not delete a version that is newer than ts, but Elliptics
// has no conditional removal. It therefore overwrites the record with an empty one, on the
// condition that the record is not newer.
func (s *KV) ForgetID(ctx context.Context, group uint32, id wire.ID, ts format.Timestamp) error {
	v, err := s.placements[group].viewForWrite(ctx)
	if err == nil {
		err = v.checkBalanced()
	}
	if err != nil {
		return err
	}
	_, err = v.owner(s.sessions[group], id).Write(ctx, id, elliptics.Write{
		Timestamp: kv.WireTime(ts), UserFlags: format.FlagsMoved,
		Flags: wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite | wire.IOCASTimestamp,
	})
	return err
}
