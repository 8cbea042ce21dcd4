package state

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Key is the name of a record that holds a value of type T.
//
// The record is stored as an images.ToolState, which is the registry's generic storage for small
// named values. Versions of the program without bucket support ignore such a record.
type Key[T any] string

// Record is a small value in JSON that changes only by compare-and-swap.
type Record[T any] struct {
	Value   T
	store   *images.Store
	version images.ToolState
}

// Load reads the record. If the record does not exist, its Value is the zero value of T. The
// returned pointer is never nil, even after an error.
func (k Key[T]) Load(ctx context.Context, store *images.Store) (*Record[T], error) {
	version, err := store.ReadToolState(ctx, string(k))
	r := &Record[T]{store: store, version: version}
	if version.Exists() {
		if err = json.Unmarshal(version.Content(), &r.Value); err != nil {
			err = fmt.Errorf("record %s: %w", k, err)
		}
	}
	return r, err
}

// Save stores the value. It fails with kv.ErrStale if the record has changed since Load or Save.
// After any failure, the record must be loaded again.
func (r *Record[T]) Save(ctx context.Context) error {
	content, err := json.Marshal(r.Value)
	if err != nil {
		return err
	}
	r.version, err = r.store.ReplaceToolState(ctx, r.version, content)
	return err
}

// IsDamaged reports whether Value is zero because the record is unreadable.
func (r *Record[T]) IsDamaged() bool { return r.version.IsDamaged() }

// Timestamp identifies the version of the record.
func (r *Record[T]) Timestamp() format.Timestamp { return r.version.Timestamp() }

// Update loads a record, calls change on its value, and saves it. It starts again if another
// process has changed the record in the meantime.
func (k Key[T]) Update(ctx context.Context, store *images.Store, change func(*T) error) (value T, err error) {
	for range 10 {
		r, failed := k.Load(ctx, store)
		if failed == nil {
			failed = change(&r.Value)
		}
		if failed != nil {
			return r.Value, failed
		}
		if err = r.Save(ctx); !errors.Is(err, kv.ErrStale) {
			return r.Value, err
		}
	}
	return value, fmt.Errorf("record %s keeps changing; try again: %w", k, err)
}
