package wire

import "crypto/sha512"

// The secondary indexes are stored in ordinary records. This file derives the ids of those records
// from the ids of objects and tags. A tag's id is the hash of its name (see HashID).

// ObjectTable returns the id of the record that lists the tags of the object with this id.
func (id ID) ObjectTable() ID {
	return derive(id, "\x00object_table\x00")
}

// IndexShard returns the id of one shard of a tag. The receiver is the tag's id, and count is the
// number of shards per tag. Each shard is a record that lists some of the objects that have the
// tag.
func (id ID) IndexShard(shard, count uint32) ID {
	base := derive(id, "\x00index_table\x00")
	clear(base[:32])
	if count > 0 {
		be.PutUint32(base[:], uint32(uint64(shard)<<32/uint64(count)))
	}
	return base
}

// ShardOf returns the shard number of an object. Every tag of the object lists the object in the
// shard with that number. Call it as object.ObjectTable().ShardOf(count), where count is the number
// of shards per tag.
func (id ID) ShardOf(count uint32) uint32 {
	if count == 0 {
		return 0
	}
	rest := uint64(0) // the id, read as one big-endian number, modulo count
	for i := 0; i < IDSize; i += 4 {
		rest = (rest<<32 | uint64(be.Uint32(id[i:]))) % uint64(count)
	}
	return uint32(rest)
}

func derive(id ID, suffix string) ID {
	return sha512.Sum512(append(id[:], suffix...))
}
