package check

import (
	"bytes"
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Most records are so small that sending a request costs more than reading the data. Load therefore
// prefetches several records with one batch for each group.

const (
	// LoadTogether is the recommended number of records for one call of Load.
	LoadTogether = 64
	// maxLoaded is the size of the largest record that Load prefetches, in bytes.
	maxLoaded = 16 << 10
)

// Loads reports whether Checker.Load should prefetch the record. That is the case if the record has
// one of the given kinds and is not larger than maxLoaded.
func (s *Copies) Loads(kinds []format.RecordKind) bool {
	return slices.Contains(kinds, s.Kind()) && s.Size() <= maxLoaded
}

// Load prefetches all replicas of the given records, and keeps them in memory until the caller
// calls the returned function. If a replica could not be prefetched, the checks read that replica
// from its group later.
func (c *Checker) Load(ctx context.Context, list []*Copies) (unload func()) {
	for i, g := range c.groups.IDs {
		var parts []kv.Part
		var of []*Copies
		for _, s := range list {
			if s.copies[i].Flags != 0 {
				parts, of = append(parts, kv.Part{ID: s.ID}), append(of, s)
			}
		}
		if len(parts) == 0 {
			continue
		}
		c.groups.Send(ctx, g, parts)
		for n, p := range parts {
			if p.Err != nil {
				continue
			}
			if of[n].loaded == nil {
				of[n].loaded = make([]kv.Value, len(c.groups.IDs))
			}
			of[n].loaded[i] = p.Value
		}
	}
	return func() {
		for _, s := range list {
			for _, v := range s.loaded {
				v.Release()
			}
			s.loaded = nil
		}
	}
}

// reader returns a kv.Store for reading the record s. Replicas that Load has prefetched are served
// from memory.
func (c *Checker) reader(s *Copies) kv.Store {
	if s.loaded == nil {
		return c.groups.Store
	}
	return loadedRecord{c.groups.Store, c.groups.IDs, s}
}

type loadedRecord struct {
	kv.Store
	groups []uint32
	record *Copies
}

func (l loadedRecord) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	v := l.record.loaded[slices.Index(l.groups, group)]
	if id != l.record.ID || offset > 0 || v.Data == nil {
		return l.Store.ReadID(ctx, group, id, offset, size)
	}
	if size > 0 {
		v.Data = v.Data[:min(size, uint64(len(v.Data)))]
	}
	return kv.NewValue(v.Data, v.Size, nil), nil
}

// hasNoContent reports whether a record is known to have no chunks, and so needs no further checks.
// It returns false unless Load has prefetched all replicas, and they are identical.
func (s *Copies) hasNoContent() bool {
	if s.loaded == nil || s.loaded[0].Data == nil {
		return false
	}
	for _, v := range s.loaded[1:] {
		if !bytes.Equal(v.Data, s.loaded[0].Data) {
			return false
		}
	}
	rec, err := format.DecodeRecord("", s.loaded[0].Data)
	return err == nil && (!rec.Exists() || rec.Content.Empty())
}
