package backend

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ReadOnly returns a second store on the same groups, which discards all writes. It discards even
// read repairs, because a tool may see only some of the replicas, and then cannot tell which data
// is really lost. Close the returned store before closing s.
//
// If a cluster member runs on the data directory and cannot reach a quorum, the store reads that
// member's local state, and a warning is logged.
func (s *Storage) ReadOnly(ctx context.Context) (*store.Records, error) {
	if own, ok := s.groups.(*local.KV); ok {
		return store.New(readOnlyLocal{own}, s.options())
	}
	if dir := s.Parameters.Embedded; dir != "" && s.Node == nil && cluster.Belongs(dir) {
		reader, reason, err := cluster.OpenLocalReader(ctx, dir, s.Parameters.WithDefaults().Groups[0])
		switch {
		case err != nil:
			// The ordinary reads below still work if the member has a quorum.
			s.logger.Debug("cannot ask the registry whether it has a quorum", "error", err)
		case reader != nil:
			s.logger.Warn("reading only the data of this machine, which may be out of date", "reason", reason)
			s.localReader = reader
			return store.New(reader, s.options())
		}
	}
	opt := s.options()
	opt.NoRepair = true
	return store.New(readOnlyGroups{s.groups.(*groups.KV)}, opt)
}

// MayBeOutdated reports whether the store that ReadOnly has returned may lack changes that the
// other members of a cluster have.
func (s *Storage) MayBeOutdated() bool {
	return (s.Stale || s.localReader != nil) && !cluster.IsOnlyMember(s.Parameters.Embedded)
}

// readOnlyGroups and readOnlyLocal wrap a key-value store. They pass reads on to it, and discard
// all writes.
type (
	readOnlyGroups struct{ *groups.KV }
	readOnlyLocal  struct{ *local.KV }
)

func (readOnlyGroups) Write(context.Context, uint32, string, kv.Write) error              { return nil }
func (readOnlyGroups) Remove(context.Context, uint32, string) error                       { return nil }
func (readOnlyGroups) MarkBootstrap(context.Context, uint32, format.Timestamp, int) error { return nil }

// Batch executes the reads of a batch, and discards its writes. The embedded groups.KV.Batch would
// execute the writes. A batch that contains writes is therefore split into single requests, so that
// each write goes through readOnlyGroups.Write.
func (r readOnlyGroups) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	if slices.ContainsFunc(parts, func(p kv.Part) bool { return p.Write != nil }) {
		kv.SendEach(ctx, r, group, parts)
		return
	}
	r.KV.Batch(ctx, group, parts)
}

func (readOnlyLocal) Write(context.Context, uint32, string, kv.Write) error { return nil }
func (readOnlyLocal) Remove(context.Context, uint32, string) error          { return nil }
func (readOnlyLocal) WriteLocal(context.Context, uint32, string, kv.Write, func()) (func(context.Context) error, error) {
	return nil, kv.ErrNotLocal
}

// Batch sends each write through readOnlyLocal.Write, which discards it.
func (r readOnlyLocal) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	kv.SendEach(ctx, r, group, parts)
}
