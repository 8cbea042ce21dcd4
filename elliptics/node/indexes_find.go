package node

import (
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// indexesFind executes INDEXES_FIND, which returns the objects that have all, or any, of the given
// tags. It searches only the backend that owns the header's ID.
//
// The request consists of blocks, one for each shard number to search. indexesFind sends one packet
// for each block whose search succeeds.
func indexesFind(r *request) wire.Status {
	var ask wire.IndexFind
	if err := ask.Decode(r.payload()); err != nil {
		return wire.ErrInvalid
	}
	for i := range ask.Blocks {
		if f := ask.Blocks[i].Flags & (wire.IndexIntersect | wire.IndexUnite); f != wire.IndexIntersect && f != wire.IndexUnite {
			return wire.ErrInvalid
		}
	}
	failed, found := wire.OK, false
	for i := range ask.Blocks {
		b := &ask.Blocks[i]
		p, s := r.findBlock(b)
		if s != wire.OK {
			if failed == wire.OK {
				failed = s
			}
			continue
		}
		found = true
		p.hdr = r.answer()
		p.hdr.ID = b.ID
		if i == len(ask.Blocks)-1 {
			r.send(p)
			return wire.OK
		}
		if !r.sendMore(p) {
			break
		}
	}
	if found {
		return wire.OK
	}
	return failed
}

// findBlock executes one block of an INDEXES_FIND request, and returns the reply packet. The block
// names one index shard for each tag.
func (r *request) findBlock(b *wire.IndexRequest) (p packet, s wire.Status) {
	n := r.conn.node
	intersect := b.Flags&wire.IndexIntersect != 0
	var snaps []*engine.Snapshot
	defer func() {
		for _, snap := range snaps {
			snap.Close()
		}
	}()
	var shards []wire.ID
	size := int64(0)
	for i := range b.Entries {
		snap, err := r.store.Get(r.conn.ctx, engine.Key(b.Entries[i].ID))
		if err == nil {
			snaps = append(snaps, snap)
			if !isTable(snap) {
				err = engine.ErrNotFound
			}
		}
		if s := n.statusOf(r, err); s == wire.ErrNotFound && !intersect {
			continue
		} else if s != wire.OK {
			return p, s
		}
		shards = append(shards, b.Entries[i].ID)
		size += int64(min(snap.Info().Size, uint64(n.tables.limit)))
		if size > n.maxTables() {
			return p, n.statusOf(r, fmt.Errorf("%w: the index tables have at least %d bytes, which exceeds the memory limit for index tables", wire.ErrNoMemory, size))
		}
	}
	if len(shards) == 0 {
		return p, wire.ErrNotFound
	}
	// Reserve room for the largest possible reply, which is a little more than twice the size of
	// the tables. An entry takes at least 69 bytes in a table, and at most 74 bytes more in the
	// reply.
	room := 2*size + size/8 + tableRoom
	// One buffer holds the reply, followed by the tables.
	buf, err := r.allocate(room + size)
	if err != nil {
		return p, n.statusOf(r, err)
	}
	tables := make([]wire.IndexTable, 0, len(shards))
	rest := buf.b[room:]
	for _, snap := range snaps {
		if !isTable(snap) {
			continue
		}
		length := snap.Info().Size
		var t wire.IndexTable
		if err := n.readTable(snap, rest[:length:length], &t); err != nil {
			buf.free()
			return p, n.statusOf(r, err)
		}
		rest = rest[length:]
		tables = append(tables, t)
	}
	found := unite
	if intersect {
		found = intersection
	}
	answer := (&wire.IndexFound{Objects: found(shards, tables)}).Append(buf.b[:0:room])
	if len(answer) > len(buf.b) {
		buf.free()
		return p, wire.ErrNoMemory
	}
	buf.b = buf.b[:copy(buf.b, answer)]
	return packet{data: buf}, wire.OK
}

// intersection returns the objects that are in all tables, sorted by ID.
func intersection(shards []wire.ID, tables []wire.IndexTable) []wire.FoundObject {
	var objects []wire.FoundObject
next:
	for _, e := range tables[0].Entries {
		o := wire.FoundObject{ID: e.ID, Tags: make([]wire.FoundTag, 0, len(tables))}
		for i := range tables {
			at, found := find(tables[i].Entries, &e.ID)
			if !found {
				continue next
			}
			o.Tags = append(o.Tags, wire.FoundTag{Shard: shards[i], Data: tables[i].Entries[at].Data})
		}
		objects = append(objects, o)
	}
	return objects
}

// unite returns the objects that are in any table, in order of first appearance.
func unite(shards []wire.ID, tables []wire.IndexTable) []wire.FoundObject {
	var objects []wire.FoundObject
	seen := make(map[wire.ID]int)
	for i := range tables {
		for _, e := range tables[i].Entries {
			at, ok := seen[e.ID]
			if !ok {
				at = len(objects)
				seen[e.ID] = at
				objects = append(objects, wire.FoundObject{ID: e.ID})
			}
			objects[at].Tags = append(objects[at].Tags, wire.FoundTag{Shard: shards[i], Data: e.Data})
		}
	}
	return objects
}
