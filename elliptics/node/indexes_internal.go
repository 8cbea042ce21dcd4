package node

import (
	"cmp"
	"math/bits"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// indexesInternal executes INDEXES_INTERNAL, which changes index shards. Each entry of the request
// adds an object to a shard, removes an object from a shard, or deletes an entire shard.
//
// An addition or a removal must name the same shard as the request's header. A deletion may name
// any shard, so that one request can delete all of a tag's shards on this backend.
func indexesInternal(r *request) wire.Status {
	n := r.conn.node
	var ask wire.IndexRequest
	if err := ask.Decode(r.payload()); err != nil || len(ask.Entries) == 0 {
		return wire.ErrInvalid
	}
	for _, e := range ask.Entries {
		actions := e.Flags & (wire.EntryInsert | wire.EntryRemove | wire.EntryDropAll)
		if bits.OnesCount64(actions) != 1 || e.ID != r.hdr.ID && actions != wire.EntryDropAll {
			return wire.ErrInvalid
		}
	}
	if r.isReadOnly() {
		return wire.ErrReadOnly
	}
	var reply wire.IndexReply
	var commits []*engine.Commit
	var failed wire.Status
	for i := range ask.Entries {
		e := &ask.Entries[i]
		at := len(reply.Entries)
		reply.Entries = append(reply.Entries, wire.IndexResult{ID: e.ID})
		c := shardChange{object: ask.ID, flags: e.Flags, limit: e.Limit, data: e.Data}
		commit, err := n.changeShard(r.store, e.ID, e.Shard, e.ShardCount, &c, &reply.Entries)
		if err != nil {
			s := n.statusOf(r, err)
			reply.Entries[at].Status = int32(s)
			failed = cmp.Or(failed, s)
			continue
		}
		commits = append(commits, commit)
	}
	if len(commits) == 0 {
		return failed
	}
	if s := r.awaitAllDurable(commits); s != wire.OK {
		return s
	}
	answer := packet{hdr: r.answer(), body: &reply}
	if r.needAck() {
		r.sendMore(answer)
	} else {
		r.send(answer)
	}
	return wire.OK
}
