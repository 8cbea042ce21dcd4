package replicated

import (
	"context"
	"crypto/sha512"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// ErrChanged means that a metadata record no longer has the expected content.
var ErrChanged = errors.New("the record was changed concurrently")

// metadataKey returns the key of a metadata record: a replicated record that describes the cluster
// itself. The prefix keeps it apart from the records of images.
func metadataKey(name string) consensus.Key {
	return consensus.Key(sha512.Sum512([]byte("note:" + name)))
}

// lostData is a placeholder for the content of a record that is damaged on every member.
// repairOrKeep normally keeps the damaged bytes. It stores lostData instead if those bytes cannot
// be read, or if the record is listed in Config.Rebuildable.
const lostData = "lost"

func (s *KV) isRebuildable(id wire.ID) bool {
	return slices.ContainsFunc(s.rebuildable, func(name string) bool { return wire.ID(metadataKey(name)) == id })
}

// Metadata returns the local copy of a metadata record, or nil if the record does not exist. It
// does not wait for a read barrier. A damaged record is first repaired from another member. If no
// member has an intact copy, kv.IsLost is true for the error.
func (s *KV) Metadata(ctx context.Context, name string) ([]byte, error) {
	id := wire.ID(metadataKey(name))
	r, err := s.records.Get(ctx, id, true)
	if s.recordRead(id, err) {
		if err := s.repair(ctx, id); err != nil {
			return nil, err
		}
		r, err = s.records.Get(ctx, id, true)
	}
	if err == nil && string(r.Data) == lostData {
		return nil, wire.ErrChecksum
	}
	return r.Data, err
}

// ReplaceMetadata replaces a metadata record by compare-and-swap. It fails with ErrChanged unless
// the record currently has the old content that the caller passes.
func (s *KV) ReplaceMetadata(ctx context.Context, name string, old, next []byte) error {
	c := consensus.Change{Key: metadataKey(name), Data: next, IfSum: new([64]byte)}
	if len(old) > 0 {
		c.IfSum = new(sha512.Sum512(old))
	}
	err := s.change(ctx, c)
	if errors.Is(err, wire.ErrConflict) {
		return ErrChanged
	}
	return err
}

// OverwriteMetadata replaces a metadata record unconditionally. Use it for a record that is damaged
// on every member, because ReplaceMetadata needs the old content.
func (s *KV) OverwriteMetadata(ctx context.Context, name string, next []byte) error {
	return s.change(ctx, consensus.Change{Key: metadataKey(name), Data: next})
}
