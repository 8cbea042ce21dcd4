package local

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Syncer implements kv.Deferrer.
func (s *KV) Syncer() func(context.Context) error {
	sync := nodelink.Of(s.node).Syncer(s.group)
	if sync == nil {
		return nil
	}
	return func(ctx context.Context) error {
		c := s.begin(ctx, "sync", "", wire.ID{})
		err := sync(c.limit())
		if err != nil {
			s.Wrote(ctx, s.group, nil, err)
		}
		return c.end(err)
	}
}

// SyncKey implements kv.Deferrer.
func (s *KV) SyncKey(ctx context.Context, key string) error {
	wait := nodelink.Of(s.node).Pending(s.group, s.ID(key))
	if wait == nil {
		return nil
	}
	return s.Do(ctx, "sync", key, wait)
}

// Batch implements kv.Batcher. The parts of a batch of writes enter the log in order, and share one
// sync.
func (s *KV) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	if slices.ContainsFunc(parts, func(p kv.Part) bool { return p.Write == nil }) {
		kv.SendEach(ctx, s, group, parts)
		return
	}
	sync := s.Syncer()
	if sync == nil || kv.DeferralOf(ctx) != nil {
		s.writeInOrder(ctx, parts)
		return
	}
	written := s.writeInOrder(kv.WithDeferral(ctx, new(kv.Deferral)), parts)
	if written == 0 {
		return
	}
	if err := sync(ctx); err != nil {
		failAll(parts[:written], err)
	}
}

// writeInOrder stops at the first error other than a conflict. It returns the number of parts
// before that error.
func (s *KV) writeInOrder(ctx context.Context, parts []kv.Part) (written int) {
	for i, p := range parts {
		err := s.Write(ctx, s.group, p.Key, *p.Write)
		if err != nil && !kv.IsConflict(err) {
			failAll(parts[i:], err)
			return i
		}
		parts[i].Err = err
	}
	return len(parts)
}

func failAll(parts []kv.Part, err error) {
	for i := range parts {
		parts[i].Err = err
	}
}
