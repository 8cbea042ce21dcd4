package elliptics

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// ErrNoIndexes is returned when the servers do not support secondary indexes, as is the case for
// 2.27.0.6 and later, including 3.0. It wraps ErrNotSupported.
var ErrNoIndexes = fmt.Errorf("%w: these servers have no secondary indexes", wire.ErrNotSupported)

// Index is a tag of an object, together with the data that is stored for that object and tag. The
// names of the object and the tag are not stored: put them into Data if you need them.
type Index struct {
	Tag  Key // Session.Key of the tag's name
	Data []byte
}

// UpdateIndexes adds tags to an object, or changes their data. The object need not exist, and the
// operation is idempotent.
//
// In each group, UpdateIndexes writes the object's table and one shard of each tag. It succeeds in
// a group if all of these writes succeed. The writes are parallel and independent, so some may take
// effect even if others fail.
func (s *Session) UpdateIndexes(ctx context.Context, key Key, indexes []Index) ([]GroupResult, error) {
	return s.changeIndexes(ctx, "update indexes", key, indexes, wire.IndexAdd, wire.EntryInsert)
}

// RemoveIndexes removes tags from an object. Removing a record does not remove its tags.
func (s *Session) RemoveIndexes(ctx context.Context, key Key, tags []Key) ([]GroupResult, error) {
	indexes := make([]Index, len(tags))
	for i, t := range tags {
		indexes[i].Tag = t
	}
	return s.changeIndexes(ctx, "remove indexes", key, indexes, wire.IndexRemove, wire.EntryRemove)
}

// SetIndexes replaces all tags of an object. The servers work out which tags to add and remove, and
// update the shards of those tags.
//
// dnet_ioserv does not lock the shards while it does so. If concurrent calls change two objects
// that have a tag in common, one of the updates can therefore get lost. UpdateIndexes and
// RemoveIndexes do not have this problem.
func (s *Session) SetIndexes(ctx context.Context, key Key, indexes []Index) ([]GroupResult, error) {
	return s.changeIndexes(ctx, "set indexes", key, indexes, 0, 0)
}

// indexesParallel bounds the concurrent requests that one secondary-index update or search sends to
// each group.
const indexesParallel = 16

// changeIndexes changes the tags of an object in each group. It sends two kinds of requests:
//
//   - One request changes the object's table, which lists its tags, as flags specifies.
//   - One request for each tag changes the shard that lists the object, as action specifies. An
//     example of an action is wire.EntryInsert.
//
// If action is 0, changeIndexes sends only the first request, and the server updates the shards.
func (s *Session) changeIndexes(ctx context.Context, op string, key Key, indexes []Index, flags wire.IndexFlags, action uint64) ([]GroupResult, error) {
	table := key.ObjectTable()
	return s.inAllGroups(ctx, op, key, func(group uint32) (FileInfo, error) {
		count, err := s.shards(op, key, group)
		if err != nil {
			return FileInfo{}, err
		}
		var all errgroup.Group
		all.SetLimit(indexesParallel)
		object := wire.IndexRequest{ID: key, Group: group, Flags: flags}
		for _, ix := range indexes {
			object.Entries = append(object.Entries, wire.IndexEntry{ID: ix.Tag, Data: ix.Data})
		}
		all.Go(func() error { return s.indexRequest(ctx, op, key, group, wire.CmdIndexesUpdate, table, object) })
		if action != 0 {
			shard := table.ShardOf(count)
			for _, ix := range indexes {
				id := ix.Tag.IndexShard(shard, count)
				tag := wire.IndexRequest{ID: key, Shard: shard, ShardCount: count, Entries: []wire.IndexEntry{
					{ID: id, Flags: action, Shard: shard, ShardCount: count, Data: ix.Data}}}
				all.Go(func() error { return s.indexRequest(ctx, op, key, group, wire.CmdIndexesInternal, id, tag) })
			}
		}
		return FileInfo{}, all.Wait()
	})
}

// indexRequest sends a request that changes one index table. The server reports an error either in
// the acknowledgement or in an entry of the reply.
func (s *Session) indexRequest(ctx context.Context, op string, key Key, group uint32, cmd wire.Command, table wire.ID, req wire.IndexRequest) error {
	answer, err := s.request(ctx, op, group, wire.Header{ID: table, Command: cmd}, nil, [][]byte{req.Append(nil)})
	if err != nil {
		return withKey(key, err)
	}
	defer release(answer.packets)
	for _, p := range answer.packets {
		if len(p.body) == 0 {
			continue
		}
		var r wire.IndexReply
		if err := r.Decode(p.body); err != nil {
			return p.replyError(op, group, key, err)
		}
		for _, e := range r.Entries {
			if e.Status < 0 {
				return p.replyError(op, group, key, wire.Status(e.Status))
			}
		}
	}
	return nil
}

// withKey sets the key in an error to the key that the caller passed. The failed request was for an
// index table, whose key would mean nothing to the caller.
func withKey(key Key, err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.Key = key
	}
	return err
}

// shards returns the number of index shards per tag that the nodes of a group announced in their
// handshakes.
func (s *Session) shards(op string, key Key, group uint32) (uint32, error) {
	fail := func(err error) (uint32, error) { return 0, &Error{Op: op, Group: group, Key: key, Err: err} }
	if s.client.ctx.Err() != nil {
		return fail(ErrClosed)
	}
	table := s.client.routes.Load()
	counts := table.shards[group]
	switch {
	case len(counts) == 0:
		return fail(table.noRoute())
	case len(counts) > 1:
		return fail(fmt.Errorf("%w: the nodes of the group disagree about the number of index shards: %v", wire.ErrProtocol, counts))
	case counts[0] <= 0:
		return fail(ErrNoIndexes)
	}
	return uint32(counts[0]), nil
}

// ListIndexes lists the tags of an object, sorted by key. It reads the object's table with
// ReadLatest, so the newest table wins, and the table must exist in enough groups for the session's
// checker. If no group has the table, the object has never had tags, and ListIndexes returns no
// tags and no error.
func (s *Session) ListIndexes(ctx context.Context, key Key) ([]Index, error) {
	if len(s.groups) > 0 {
		if _, err := s.shards("list indexes", key, s.groups[0]); errors.Is(err, ErrNoIndexes) {
			return nil, err
		}
	}
	r, err := s.ReadLatest(ctx, key.ObjectTable(), 0, 0)
	if Missing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var t wire.IndexTable
	if err := t.Decode(r.Data); err != nil {
		return nil, &Error{Op: "list indexes", Group: r.Group, Key: key, Err: err}
	}
	list := make([]Index, len(t.Entries))
	for i, e := range t.Entries {
		list[i] = Index{Tag: e.ID, Data: e.Data}
	}
	return list, nil
}
