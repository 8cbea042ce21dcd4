package state

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Key names a record with a value of type T. The record is tool state, which versions without a
// bucket ignore.
type Key[T any] string

// Record is a small value in JSON that changes only by compare-and-swap.
type Record[T any] struct {
	Value   T
	name    string
	store   *images.Store
	version *format.Record // nil if the record has never existed
}

// Load reads the record. A missing record has the zero value. The result is never nil.
func (k Key[T]) Load(ctx context.Context, store *images.Store) (*Record[T], error) {
	rec, err := store.DB().Records().Read(ctx, db.ToolStateKey(string(k)))
	r := &Record[T]{name: string(k), store: store, version: rec}
	if err == nil && db.Visible(rec) {
		if err = json.Unmarshal(rec.Inline, &r.Value); err != nil {
			err = fmt.Errorf("record %s: %w", rec.Name, err)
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
	ctx, cancel := r.store.DB().DetachFreeing(ctx) // The backup must go on when the disk is full.
	defer cancel()
	records := r.store.DB().Records()
	next := &format.Record{State: format.StateLive, Timestamp: r.Timestamp().Next(), Mtime: records.Now(), Name: db.ToolStateKey(r.name), Inline: content}
	if err := records.Replace(ctx, next, r.version); err != nil {
		return err
	}
	r.version = next
	return nil
}

// Timestamp identifies the version of the record.
func (r *Record[T]) Timestamp() format.Timestamp {
	if r.version == nil {
		return 0
	}
	return r.version.Timestamp
}

// Update loads, changes, and saves a record, and starts again if another process was faster.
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
