package node

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// An index table is an ordinary record, which clients can read. Each change rewrites the entire
// table, and changes are serialized.
//
// dnet_ioserv treats an unreadable table as empty, and overwrites it with the next change. This
// node returns an error and leaves the table unchanged.

// readTable reads a record into b, which must have the record's size, and decodes it into t.
func (n *Node) readTable(snap *engine.Snapshot, b []byte, t *wire.IndexTable) error {
	if err := n.readAt(snap, b, 0); err != nil {
		return err
	}
	if err := t.Decode(b); err != nil {
		return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	byID := func(a, b wire.TableEntry) int { return a.ID.Compare(b.ID) }
	if !slices.IsSortedFunc(t.Entries, byID) {
		slices.SortFunc(t.Entries, byID)
	}
	return nil
}

// isTable reports whether a record can hold an index table, which requires that the record exists,
// is committed, and is not empty.
func isTable(snap *engine.Snapshot) bool {
	return snap != nil && snap.Info().Flags&wire.RecordUncommitted == 0 && snap.Info().Size > 0
}

// edit tells changeTable whether to write the table back.
type edit int

const (
	editWrite edit = iota // write the table unless its encoding is unchanged
	editNone
)

// changeTable performs a read-modify-write of the table at key. If the record is missing, it starts
// from emptyTable.
func (n *Node) changeTable(store *engine.DB, key wire.ID, emptyTable wire.IndexTable, maxAddedBytes int, change func(*wire.IndexTable) edit) (*engine.Commit, error) {
	var buf *buffer
	defer func() { buf.free() }() // the store uses buf until Update returns
	return store.Update(n.ctx, engine.Key(key), func(snap *engine.Snapshot) (*engine.Change, error) {
		size := int64(0)
		if isTable(snap) {
			size = int64(snap.Info().Size)
		}
		// The new table takes at most need bytes. One buffer holds the old table and the new one,
		// so it takes size+need bytes.
		need := size + int64(maxAddedBytes) + tableRoom
		if size > n.tables.limit || need+size > n.tables.limit {
			return nil, fmt.Errorf("%w: the index table has %d bytes, which exceeds the memory limit for index tables", wire.ErrNoMemory, size)
		}
		var err error
		if buf, err = n.tables.get(n.ctx, size+need, nil); err != nil {
			return nil, err
		}
		old, table := buf.b[:size:size], emptyTable
		if size > 0 {
			if err := n.readTable(snap, old, &table); err != nil {
				return nil, err
			}
		}
		if change(&table) == editNone {
			return nil, nil
		}
		b := table.Append(buf.b[size:size])
		if bytes.Equal(b, old) {
			return nil, nil
		}
		if int64(len(b)) > max(n.maxTables(), size) {
			return nil, fmt.Errorf("%w: the index table has %d bytes, which exceeds the memory limit for index tables", wire.ErrNoMemory, len(b))
		}
		return &engine.Change{
			Data:      [][]byte{b},
			Size:      uint64(len(b)),
			Timestamp: wire.TimeOf(time.Now()),
			Flags:     wire.RecordExtHeader | wire.RecordChunkedCsum | wire.RecordNoChecksum,
		}, nil
	})
}

// maxTables returns the maximum total size, in bytes, of the index tables that one search reads. No
// single table may grow beyond this size either.
//
// The limit is a quarter of Config.MaxMemory, because a search holds both the tables and its reply
// in memory, and the reply can be about twice as large as the tables.
func (n *Node) maxTables() int64 { return n.tables.limit / 4 }

// tableRoom is an upper bound for the encoded size of a table without its entries. entryRoom is an
// upper bound for the encoded size of an entry without its data. Both are in bytes.
const (
	tableRoom = 64
	entryRoom = 2 * wire.IDSize
)

// find does a binary search for id in the sorted entries of a table. It returns the position where
// id is or would be inserted, and whether id was found.
func find(entries []wire.TableEntry, id *wire.ID) (int, bool) {
	return slices.BinarySearchFunc(entries, id, func(e wire.TableEntry, id *wire.ID) int { return e.ID.Compare(*id) })
}

// shardChange is the change of an object's entry in an index shard.
type shardChange struct {
	object wire.ID
	flags  uint64 // the kind of change, such as wire.EntryInsert or wire.EntryRemove
	limit  uint32
	data   []byte
}

// changeShard applies c to an index shard. Depending on c.flags, it inserts an object, removes an
// object, or deletes the entire shard. Deleting a shard that does not exist is an error.
//
// With wire.EntryCapped, an insertion keeps at most c.limit objects in the shard. changeShard
// evicts the oldest objects, and appends their IDs to results.
func (n *Node) changeShard(store *engine.DB, shard wire.ID, number, count uint32, c *shardChange, results *[]wire.IndexResult) (*engine.Commit, error) {
	if c.flags&wire.EntryDropAll != 0 {
		return n.remove(store, shard)
	}
	empty := wire.IndexTable{Shard: number, ShardCount: count}
	return n.changeTable(store, shard, empty, len(c.data)+entryRoom, func(t *wire.IndexTable) edit {
		i, found := find(t.Entries, &c.object)
		switch {
		case c.flags&wire.EntryRemove != 0:
			if !found {
				return editNone
			}
			t.Entries = slices.Delete(t.Entries, i, i+1)
			return editWrite
		case found && bytes.Equal(t.Entries[i].Data, c.data):
			return editNone
		}
		e := wire.TableEntry{ID: c.object, Data: c.data, Time: wire.TimeOf(time.Now())}
		if found {
			t.Entries[i] = e
		} else {
			t.Entries = slices.Insert(t.Entries, i, e)
		}
		for c.flags&wire.EntryCapped != 0 && len(t.Entries) > int(c.limit) {
			oldest := 0
			for i := range t.Entries {
				if t.Entries[i].Time.Compare(t.Entries[oldest].Time) < 0 {
					oldest = i
				}
			}
			*results = append(*results, wire.IndexResult{ID: t.Entries[oldest].ID, Status: wire.IndexPushedOut})
			t.Entries = slices.Delete(t.Entries, oldest, oldest+1)
		}
		return editWrite
	})
}

// awaitAllDurable calls awaitDurable for each commit, and returns the first error status.
func (r *request) awaitAllDurable(commits []*engine.Commit) wire.Status {
	s := wire.OK
	for _, c := range commits {
		if one := r.awaitDurable(c); one != wire.OK && s == wire.OK {
			s = one
		}
	}
	return s
}
