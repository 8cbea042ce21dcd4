package replicated

import (
	"cmp"
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var (
	_ kv.Batcher = (*KV)(nil)
	_ kv.Watcher = (*KV)(nil)
)

// Properties implements kv.Store. The writes of a batch take effect in order, because members apply
// the changes of a log entry in order.
func (s *KV) Properties() kv.Properties {
	return kv.Properties{OrderedBatches: true, Repairs: s.Repairs}
}

// Batch implements kv.Batcher. The writes share one log entry unless they are large, and the reads
// share one read barrier.
func (s *KV) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	var changes []consensus.Change
	keys := make(map[string]bool, len(parts))
	reads := 0
	for _, p := range parts {
		if format.IsChunk(p.Key) || keys[p.Key] {
			kv.SendEach(ctx, s, group, parts)
			return
		}
		keys[p.Key] = true
		if p.Write == nil {
			reads++
		} else {
			changes = append(changes, s.changeOf(p.Key, p.Write))
		}
	}
	if len(changes) > 0 {
		errs := s.changeAll(ctx, parts[0].Key, changes)
		for i := range parts {
			if p := &parts[i]; p.Write != nil {
				p.Err, errs = errs[0], errs[1:]
				s.own.Wrote(ctx, s.group, p.Write.Data, p.Err)
			}
		}
	}
	if reads == 0 {
		return
	}
	err := s.readBarrier(ctx, parts[0].Key)
	for i := range parts {
		if p := &parts[i]; p.Write == nil {
			p.Err = err
			if err == nil {
				p.Value, p.Err = s.readRepaired(ctx, s.ID(p.Key), func() (kv.Value, error) { return s.own.Read(ctx, group, p.Key, p.Offset, p.Size) })
			}
		}
	}
}

// Revisions implements kv.Watcher. After the read barrier, the local replica has all acknowledged
// changes.
func (s *KV) Revisions(ctx context.Context, group uint32, keys []string) ([]uint64, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	if err := s.readBarrier(ctx, keys[0]); err != nil {
		return nil, err
	}
	return s.own.Revisions(ctx, group, keys)
}

func (s *KV) changeOf(key string, w *kv.Write) consensus.Change {
	return consensus.Change{
		Key: consensus.Key(s.ID(key)), Append: w.Append, Timestamp: uint64(w.Timestamp), Flags: w.Flags, Data: slices.Concat(w.Data...),
		IfNotNewer: w.IfNotNewer, IfSum: w.IfSum,
	}
}

// changeAll proposes several changes together, and returns one error for each. No two changes may
// affect the same record. The key only labels traces and errors.
func (s *KV) changeAll(ctx context.Context, key string, changes []consensus.Change) []error {
	var outcomes []consensus.Outcome
	err := s.own.Do(ctx, "write", key, func(ctx context.Context) (err error) {
		size := 0
		for i := range changes {
			size += len(changes[i].Data)
		}
		if err := cmp.Or(s.checkAvailable(), refuseAfterStaleRead(ctx), s.checkWritable(ctx, size)); err != nil {
			return s.explain(err)
		}
		outcomes, err = s.propose(ctx, changes...)
		return s.explain(statusOf(err))
	})
	errs := slices.Repeat([]error{err}, len(changes))
	for i, o := range outcomes {
		errs[i] = errorOf(o)
	}
	return errs
}

// errorOf converts the outcome of a change to a wire.Status.
func errorOf(o consensus.Outcome) error {
	switch o {
	case consensus.Refused:
		return wire.ErrConflict
	case consensus.Missing:
		return wire.ErrNotFound
	}
	return nil
}
