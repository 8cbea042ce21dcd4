package kv

import (
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// WireTime converts a timestamp to the form of the Elliptics protocol.
func WireTime(ts format.Timestamp) wire.Time {
	return wire.Time{Sec: uint64(ts) / 1e9, Nsec: uint64(ts) % 1e9}
}

// TimestampOf is the inverse of WireTime.
func TimestampOf(t wire.Time) format.Timestamp { return format.Timestamp(t.Sec*1e9 + t.Nsec) }
