package node

import (
	"bytes"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// indexesUpdate executes INDEXES_UPDATE, which replaces, adds, or removes the tags of an object.
// For a replacement, the node also updates the index shards of the tags. For an addition or a
// removal, the client updates the shards itself (see indexesInternal).
//
// dnet_ioserv updates the shards without locking them, and so loses concurrent changes. This node
// serializes the changes of each shard, and loses none.
func indexesUpdate(r *request) wire.Status {
	var ask wire.IndexRequest
	if err := ask.Decode(r.payload()); err != nil {
		return wire.ErrInvalid
	}
	if ask.Flags&wire.IndexAdd != 0 && ask.Flags&wire.IndexRemove != 0 {
		return wire.ErrInvalid
	}
	var reply wire.IndexReply
	s := wire.ErrReadOnly
	if !r.isReadOnly() {
		s = r.updateIndexes(&ask, &reply)
	}
	r.sendMore(packet{hdr: r.answer(), body: &reply})
	return s
}

func (r *request) updateIndexes(ask *wire.IndexRequest, reply *wire.IndexReply) wire.Status {
	n := r.conn.node
	count := uint32(n.cfg.IndexShards)
	number := r.hdr.ID.ShardOf(count)
	empty := wire.IndexTable{Shard: number, ShardCount: count}
	given, more := sortedTags(ask.Entries)
	var put []wire.TableEntry // tags that are new or have new data
	var gone []wire.ID
	commit, err := n.changeTable(r.store, r.hdr.ID, empty, more, func(t *wire.IndexTable) edit {
		old := t.Entries
		switch {
		case ask.Flags&wire.IndexRemove != 0:
			t.Entries = without(old, given)
		case ask.Flags&wire.IndexAdd != 0:
			t.Entries = union(old, given)
		default:
			t.Entries = given
			for _, e := range given {
				if i, found := find(old, &e.ID); !found || !bytes.Equal(old[i].Data, e.Data) {
					put = append(put, e)
				}
			}
			for _, e := range without(old, given) {
				gone = append(gone, e.ID)
			}
		}
		return editWrite
	})
	if err != nil {
		return n.statusOf(r, err)
	}
	commits := []*engine.Commit{commit}
	failed := wire.OK
	change := func(tag wire.ID, c shardChange) {
		shard := tag.IndexShard(number, count)
		c.object = ask.ID
		store, release := r.storeOf(&shard)
		defer release()
		s := wire.ErrNotSupported
		if store != nil {
			commit, err := n.changeShard(store, shard, number, count, &c, nil)
			if err == nil {
				commits = append(commits, commit)
			}
			s = n.statusOf(r, err)
		}
		if s != wire.OK && failed == wire.OK {
			failed = s
		}
		reply.Entries = append(reply.Entries, wire.IndexResult{ID: shard, Status: int32(s)})
	}
	for _, e := range put {
		change(e.ID, shardChange{flags: wire.EntryInsert, data: e.Data})
	}
	for _, tag := range gone {
		change(tag, shardChange{flags: wire.EntryRemove})
	}
	// awaitAllDurable unlocks the object's key, so it must come after the changes of the shards.
	// Otherwise, two concurrent requests could change the object's table in one order, and the
	// shards in the opposite order.
	if s := r.awaitAllDurable(commits); failed == wire.OK {
		failed = s
	}
	return failed
}

// sortedTags converts the tags of a request into table entries, sorted by ID. If a tag occurs
// twice, the last occurrence wins. The second result is an upper bound for the encoded size of the
// entries, in bytes.
func sortedTags(entries []wire.IndexEntry) (given []wire.TableEntry, more int) {
	given = make([]wire.TableEntry, 0, len(entries))
	for _, e := range slices.Backward(entries) {
		given = append(given, wire.TableEntry{ID: e.ID, Data: e.Data})
		more += len(e.Data) + entryRoom
	}
	slices.SortStableFunc(given, func(a, b wire.TableEntry) int { return a.ID.Compare(b.ID) })
	return slices.CompactFunc(given, func(a, b wire.TableEntry) bool { return a.ID == b.ID }), more
}

// without returns the entries of old, except for the tags that also appear in given.
func without(old, given []wire.TableEntry) []wire.TableEntry {
	rest := make([]wire.TableEntry, 0, len(old))
	for _, e := range old {
		if _, found := find(given, &e.ID); !found {
			rest = append(rest, e)
		}
	}
	return rest
}

// union returns the sorted entries of both tables. If a tag is in both tables, the entry from the
// second table (given) is used.
func union(old, given []wire.TableEntry) []wire.TableEntry {
	all := append(without(old, given), given...)
	slices.SortFunc(all, func(a, b wire.TableEntry) int { return a.ID.Compare(b.ID) })
	return all
}

// storeOf returns the store of the backend that owns an index shard. That backend is in the
// request's group, but need not be the request's own backend. The store stays open until release is
// called. It is nil if the backend is disabled.
func (r *request) storeOf(shard *wire.ID) (store *engine.DB, release func()) {
	owner := r.conn.node.ring.Load().owner(r.backend.group, shard)
	if owner == nil || owner == r.backend {
		return r.store, func() {}
	}
	store = owner.acquire()
	if store == nil {
		return nil, func() {}
	}
	return store, owner.release
}
