package elliptics

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// FoundObject is an object found by its tags.
type FoundObject struct {
	Key     Key
	Indexes []Index // the requested tags that the object has
}

// FindAllIndexes finds the objects that have all of the tags, in no particular order. A returned
// object may no longer exist.
//
// The objects of a tag are spread over several shards. FindAllIndexes reads each shard from the
// first group that has it, without comparing the groups. The result for one shard must fit into
// Config.MaxReply.
//
// If some groups report a shard as missing, and no group returns it, the shard counts as empty. If
// no group answers at all for a shard, FindAllIndexes returns an error, along with the objects from
// the other shards.
func (s *Session) FindAllIndexes(ctx context.Context, tags []Key) ([]FoundObject, error) {
	return s.find(ctx, "find all indexes", wire.IndexIntersect, tags)
}

// FindAnyIndexes is like FindAllIndexes, but finds the objects that have at least one of the tags.
func (s *Session) FindAnyIndexes(ctx context.Context, tags []Key) ([]FoundObject, error) {
	return s.find(ctx, "find any indexes", wire.IndexUnite, tags)
}

// search is a running FindAllIndexes or FindAnyIndexes.
type search struct {
	s     *Session
	op    string
	flags wire.IndexFlags
	tags  []Key
	count uint32

	mu       sync.Mutex
	found    []FoundObject
	open     map[uint32]bool // shards without a result yet
	answered map[uint32]bool // shards for which at least one group answered
	errs     []error
}

func (s *Session) find(ctx context.Context, op string, flags wire.IndexFlags, tags []Key) ([]FoundObject, error) {
	if len(tags) == 0 {
		return nil, fmt.Errorf("%s: %w: no tags", op, wire.ErrInvalid)
	}
	if len(s.groups) == 0 {
		return nil, s.noGroups(op, tags[0])
	}
	f := &search{s: s, op: op, flags: flags, open: make(map[uint32]bool), answered: make(map[uint32]bool)}
	for _, t := range tags {
		if !slices.Contains(f.tags, t) {
			f.tags = append(f.tags, t)
		}
	}
	for _, g := range s.groups {
		if err := f.group(ctx, g); err != nil {
			f.errs = append(f.errs, err)
		}
		if f.count > 0 && len(f.open) == 0 || ctx.Err() != nil {
			break
		}
	}
	if f.count > 0 && len(f.answered) == int(f.count) {
		return f.found, nil
	}
	return f.found, fmt.Errorf("%s %s: %d of %d shards have no answer from any group: %w",
		op, f.tags[0].Short(), int(f.count)-len(f.answered), f.count, errors.Join(f.errs...))
}

// group queries one group for the index shards that have no result yet. Consecutive shards that
// belong to the same backend share one request.
func (f *search) group(ctx context.Context, group uint32) error {
	count, err := f.s.shards(f.op, f.tags[0], group)
	if err != nil {
		return err
	}
	switch f.count {
	case count:
	case 0:
		f.count = count
		for shard := range count {
			f.open[shard] = true
		}
	default:
		return &Error{Op: f.op, Group: group, Key: f.tags[0], Err: fmt.Errorf("%w: the group has %d index shards, but other groups have %d", wire.ErrProtocol, count, f.count)}
	}
	var parts [][]uint32
	var last owner
	for shard := range count {
		if !f.open[shard] {
			continue
		}
		r, err := f.s.owner(group, f.tags[0].IndexShard(shard, count))
		if err != nil {
			return &Error{Op: f.op, Group: group, Key: f.tags[0], Err: err}
		}
		if len(parts) == 0 || r.owner != last {
			parts = append(parts, nil)
			last = r.owner
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], shard)
	}
	var all errgroup.Group
	all.SetLimit(indexesParallel)
	for _, shards := range parts {
		all.Go(func() error {
			if err := f.part(ctx, group, shards); err != nil {
				f.mu.Lock()
				defer f.mu.Unlock()
				f.errs = append(f.errs, withKey(f.tags[0], err))
			}
			return nil
		})
	}
	return all.Wait()
}

// part queries the given index shards, which must all belong to one backend of the group.
func (f *search) part(ctx context.Context, group uint32, shards []uint32) error {
	var req wire.IndexFind
	shardOf := make(map[wire.ID]uint32, len(shards)) // maps the id in a reply to its shard number
	tagOf := make(map[wire.ID]Key)
	for _, shard := range shards {
		b := wire.IndexRequest{ID: f.tags[0].IndexShard(shard, f.count), Group: group, Flags: f.flags}
		for _, t := range f.tags {
			id := t.IndexShard(shard, f.count)
			tagOf[id] = t
			b.Entries = append(b.Entries, wire.IndexEntry{ID: id})
		}
		shardOf[b.ID] = shard
		req.Blocks = append(req.Blocks, b)
	}
	answer, err := f.s.request(ctx, f.op, group, wire.Header{ID: req.Blocks[0].ID, Command: wire.CmdIndexesFind}, nil, [][]byte{req.Append(nil)})
	if err != nil && !errors.Is(err, wire.ErrNotFound) { // "not found" is a valid reply: the backend has none of the shards
		return err
	}
	var packets []packet
	if answer != nil {
		packets = answer.packets
	}
	results := make(map[uint32][]FoundObject)
	for _, p := range packets {
		if len(p.body) == 0 {
			continue
		}
		shard, ok := shardOf[p.header.ID]
		if !ok {
			return p.replyError(f.op, group, f.tags[0], fmt.Errorf("%w: the reply is for shard %s, which was not requested", wire.ErrProtocol, p.header.ID.Short()))
		}
		var found wire.IndexFound
		if err := found.Decode(p.body); err != nil {
			return p.replyError(f.op, group, f.tags[0], err)
		}
		list := make([]FoundObject, 0, len(found.Objects))
		for _, o := range found.Objects {
			object := FoundObject{Key: o.ID, Indexes: make([]Index, len(o.Tags))}
			for i, t := range o.Tags {
				tag, ok := tagOf[t.Shard]
				if !ok {
					return p.replyError(f.op, group, f.tags[0], fmt.Errorf("%w: the reply has a tag that was not requested: %s", wire.ErrProtocol, t.Shard.Short()))
				}
				object.Indexes[i] = Index{Tag: tag, Data: t.Data}
			}
			list = append(list, object)
		}
		results[shard] = list
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, shard := range shards {
		f.answered[shard] = true
		if list, ok := results[shard]; ok {
			delete(f.open, shard)
			f.found = append(f.found, list...)
		}
	}
	return nil
}
