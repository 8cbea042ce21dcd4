package groups

import (
	"context"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Batch implements kv.Batcher. The requests to one node are sent together, and count as one request
// toward the concurrency limits.
func (s *KV) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	p := s.placements[group]
	current := p.view
	if slices.ContainsFunc(parts, func(part kv.Part) bool { return part.Write != nil }) {
		// Use viewForWrite, which logs any ring change before the write.
		current = p.viewForWrite
	}
	v, err := current(ctx)
	if err == nil && !v.ownerOnly() {
		kv.SendEach(ctx, s, group, parts)
		return
	}
	byNode := make(map[elliptics.BackendRef][]keyedPart, 1)
	for i := range parts {
		part := keyedPart{&parts[i], parts[i].ID}
		if part.Key != "" {
			part.id = s.sessions[group].Key(part.Key)
		}
		ref, ok := elliptics.BackendRef{}, false
		if err == nil {
			ref, ok = v.routes.Owner(part.id)
		}
		// If the view could not be read or the key has no owner, send the requests one by one, so
		// that each gets its own error.
		if !ok {
			kv.SendEach(ctx, s, group, parts)
			return
		}
		byNode[ref] = append(byNode[ref], part)
	}
	var others sync.WaitGroup
	for ref, list := range byNode {
		if len(byNode) == 1 {
			s.sendTogether(ctx, v, ref, list)
			return
		}
		others.Go(func() { s.sendTogether(ctx, v, ref, list) })
	}
	others.Wait()
}

// keyedPart is one request of a batch, with the id of its key.
type keyedPart struct {
	*kv.Part
	id elliptics.Key
}

// sendTogether sends requests to the node that owns their keys.
func (s *KV) sendTogether(ctx context.Context, v *view, ref elliptics.BackendRef, parts []keyedPart) {
	group := ref.Group
	ends := make([]func(error), len(parts))
	for i, part := range parts {
		op := "read"
		if part.Write != nil {
			op = "write"
		}
		_, ends[i] = s.begin(ctx, op, group, part.Key)
	}
	defer func() {
		for i, part := range parts {
			if w := part.Write; w != nil {
				s.Wrote(ctx, group, w.Data, part.Err)
			}
			ends[i](part.Err)
		}
	}()
	release, err := s.limiters[group].acquire(ctx, group, parts[0].Key)
	if err != nil {
		for _, part := range parts {
			part.Err = err
		}
		return
	}
	defer release()
	sess := s.sessions[group].WithBackend(ref)
	ops := make([]elliptics.Op, len(parts))
	for i, part := range parts {
		ops[i] = elliptics.Op{Key: part.id, Offset: part.Offset, Size: part.Size}
		if part.Write != nil {
			w := request(ctx, *part.Write)
			ops[i].Write = &w
		}
	}
	if s.embedded {
		sess.BulkBatch(ctx, ops)
	} else {
		sess.Batch(ctx, ops)
	}
	for i, part := range parts {
		part.Value, part.Err = s.placements[group].finishPart(ctx, v, part, &ops[i])
	}
}

// finishPart takes the steps that follow the owner's reply in KV.Read and KV.Write.
func (p *placement) finishPart(ctx context.Context, v *view, part keyedPart, reply *elliptics.Op) (kv.Value, error) {
	if part.Write != nil {
		if reply.Err != nil {
			return kv.Value{}, reply.Err
		}
		return kv.Value{}, p.confirmWrite(ctx, v, part.id, format.IsChunk(part.Key))
	}
	val, err := value(reply.Record, reply.Err)
	if v.mayBeDiverted(part.Key, err) {
		return p.readUnbalanced(ctx, v, part.Key, part.Offset, part.Size)
	}
	return val, err
}
