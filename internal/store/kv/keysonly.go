package kv

import (
	"context"
	"errors"
	"io"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// KeysOnly provides stubs for the Store methods that a simple store does not support. It is meant
// for a store that can only read, write, and remove by key, such as a test double or a view of
// another process's store. Embed KeysOnly, and implement Groups, Read, Write, and Remove.
type KeysOnly struct{}

var errKeysOnly = errors.New("this storage cannot list its records")

// Properties implements Store.
func (KeysOnly) Properties() Properties { return Properties{} }

// Salvage implements Store. It fails with ErrCorrupt.
func (KeysOnly) Salvage(context.Context, uint32, string, uint64, uint64) (Value, error) {
	return Value{}, ErrCorrupt
}

// OpenLocal implements Store. It fails with ErrNotLocal.
func (KeysOnly) OpenLocal(context.Context, uint32, string, int) (io.ReaderAt, error) {
	return nil, ErrNotLocal
}

// ID implements Store. It hashes the key with an empty namespace.
func (KeysOnly) ID(key string) wire.ID { return wire.HashID("", key) }

// Scan implements Store. It fails.
func (KeysOnly) Scan(context.Context, uint32, Range, MissingNodes, func(RecordInfo) error) error {
	return errKeysOnly
}

// ReadID implements Store. It fails.
func (KeysOnly) ReadID(context.Context, uint32, wire.ID, uint64, uint64) (Value, error) {
	return Value{}, errKeysOnly
}

// ForgetID implements Store. It fails.
func (KeysOnly) ForgetID(context.Context, uint32, wire.ID, format.Timestamp) error {
	return errKeysOnly
}
