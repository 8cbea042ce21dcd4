package replicated

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// garbageTest returns a function that reports whether a chunk is garbage, meaning that no record
// refers to it. The function takes the chunk's header, and returns false if in doubt. It reads all
// records at its first call, and is safe for concurrent use.
//
// Do not test a chunk that is young enough to belong to a running upload. Such a chunk would look
// like garbage, because the upload has not written its record yet.
func (s *KV) garbageTest(ctx context.Context) func(header []byte) bool {
	named := sync.OnceValues(func() ([]uint64, error) {
		extents, err := s.namedExtents(ctx)
		if err != nil && ctx.Err() == nil {
			s.log.Warn("keeping chunks that may be garbage, because the records that could refer to them cannot all be read", "error", err)
		}
		return extents, err
	})
	return func(header []byte) bool {
		chunk, err := format.ParseChunkName(header)
		if err != nil {
			return false
		}
		extents, err := named()
		_, found := slices.BinarySearch(extents, shortID(chunk.Extent))
		return err == nil && !found
	}
}

// shortID abbreviates the ID of an extent to save memory. A collision is harmless: it only makes an
// unreferenced chunk look referenced.
func shortID(id format.ContentID) uint64 { return binary.BigEndian.Uint64(id[:]) }

// namedExtents returns the sorted short IDs of all extents that the cluster's records refer to.
func (s *KV) namedExtents(ctx context.Context) (extents []uint64, err error) {
	member := s.Member()
	// Scan twice, because a scan is not atomic. If a record is renamed during the first scan, that
	// scan can miss both the old and the new name. The second scan then finds the new name.
	for range 2 {
		if err := s.awaitQuorum(ctx); err != nil {
			return nil, err
		}
		var unreadable error
		err := s.records.Scan(ctx, wire.ID{}, lastID, func(_ wire.ID, r nodelink.Record, data func() ([]byte, error)) bool {
			if kind := format.RecordKindOf(r.UserFlags); !r.Exists || kind != format.RecordFile && kind != format.RecordUnlisted {
				return true
			}
			extents, unreadable = appendExtents(extents, data)
			return unreadable == nil
		})
		// Discard the result if the Raft member has stopped, because it may be erasing its records
		// to rejoin the cluster, and the scan would then be incomplete.
		if err := cmp.Or(err, unreadable, member.Err()); err != nil {
			return nil, err
		}
		if !member.Consistent() {
			return nil, errors.New("this machine is receiving a snapshot")
		}
		slices.Sort(extents)
		extents = slices.Compact(extents)
	}
	return extents, nil
}

// appendExtents reads a record, and appends the short IDs of its extents.
func appendExtents(extents []uint64, read func() ([]byte, error)) ([]uint64, error) {
	b, err := read()
	if err != nil {
		return nil, err
	}
	record, err := format.DecodeRecord("", b)
	if err != nil {
		return nil, err
	}
	for _, x := range record.Content.Extents {
		extents = append(extents, shortID(x.ID))
	}
	return extents, nil
}
