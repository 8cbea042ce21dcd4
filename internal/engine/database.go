package engine

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// database is the part of pebble.DB that the engine uses. The interface keeps pebble's types out of
// the engine's DB struct. Otherwise every package that imports the engine would instantiate
// pebble's generic types again, which makes a fresh build seconds slower and megabytes larger.
type database interface {
	writes
	Get(key []byte) (value []byte, closer io.Closer, err error)
	AsyncFlush() (flushed <-chan struct{}, err error)
	Close() error
	compacting() bool
	hasObsoleteTables() bool
	newBatch() writeBatch
	newIter(context.Context, *pebble.IterOptions) (iterator, error)
}

type writes interface {
	Set(key, value []byte, o *pebble.WriteOptions) error
	Delete(key []byte, o *pebble.WriteOptions) error
}

// writeBatch is the part of pebble.Batch that the engine uses.
type writeBatch interface {
	writes
	Len() int
	Count() uint32
	Commit(o *pebble.WriteOptions) error
	Close() error
}

// iterator is the part of pebble.Iterator that the engine uses.
type iterator interface {
	SeekPrefixGE(key []byte) bool
	First() bool
	Valid() bool
	Next() bool
	Key() []byte
	Value() []byte
	Error() error
	Close() error
}

type pebbleDB struct{ *pebble.DB }

func (db pebbleDB) newBatch() writeBatch { return db.NewBatch() }

func (db pebbleDB) compacting() bool { return db.Metrics().Compact.NumInProgress > 0 }

func (db pebbleDB) hasObsoleteTables() bool { return db.Metrics().Table.ObsoleteCount > 0 }

func (db pebbleDB) newIter(ctx context.Context, o *pebble.IterOptions) (iterator, error) {
	it, err := db.NewIterWithContext(ctx, o)
	if err != nil {
		return nil, err // return an untyped nil, not a nil *pebble.Iterator in an interface
	}
	return it, nil
}
