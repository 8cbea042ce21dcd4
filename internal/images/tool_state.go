package images

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// SaveToolState stores a small named value for a tool, such as the progress of an import. The last
// writer wins.
func (s *Store) SaveToolState(ctx context.Context, name string, content []byte) error {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	return s.records.Save(ctx, db.ToolStateKey(name), content)
}

// LoadToolState returns the value that SaveToolState stored, or nil.
func (s *Store) LoadToolState(ctx context.Context, name string) ([]byte, error) {
	state, err := s.ReadToolState(ctx, name)
	return state.Content(), err
}

// ToolState is one version of a small named value that a tool keeps in the registry's storage, such
// as the tool's progress.
type ToolState struct {
	name   string
	record *format.Record // nil if the value has never existed
}

// Exists reports whether the tool has a value stored under this name.
func (t ToolState) Exists() bool { return db.Visible(t.record) }

// IsDamaged reports whether the value is unreadable, and therefore seems not to exist.
func (t ToolState) IsDamaged() bool { return db.Damaged(t.record) }

// Content returns the bytes that the tool has stored, or nil if the value does not exist.
func (t ToolState) Content() []byte {
	if !t.Exists() {
		return nil
	}
	return t.record.Inline
}

// Timestamp returns the timestamp of this version of the value, or 0 if the value has never
// existed.
func (t ToolState) Timestamp() format.Timestamp {
	if t.record == nil {
		return 0
	}
	return t.record.Timestamp
}

// ReadToolState returns the current version of a tool's value.
func (s *Store) ReadToolState(ctx context.Context, name string) (ToolState, error) {
	rec, err := s.records.Read(ctx, db.ToolStateKey(name))
	if err != nil {
		return ToolState{name: name}, err
	}
	return ToolState{name, rec}, nil
}

// ReplaceToolState replaces the version old of a tool's value with new content, as a
// compare-and-swap. It fails with kv.ErrStale if old is no longer the current version. It works
// even if the disk is full.
func (s *Store) ReplaceToolState(ctx context.Context, old ToolState, content []byte) (ToolState, error) {
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	next := &format.Record{State: format.StateLive, Timestamp: old.Timestamp().Next(), Mtime: s.records.Now(), Name: db.ToolStateKey(old.name), Inline: content}
	if err := s.records.Replace(ctx, next, old.record); err != nil {
		return old, err
	}
	return ToolState{old.name, next}, nil
}
