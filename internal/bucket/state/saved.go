package state

import (
	"context"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
)

// ReadSaved returns a reader of the registry's newest snapshot. It skips damaged objects, because
// they must not stop a backup or a repair.
func ReadSaved(store *images.Store, b *layout.Bucket) kinds.ReadSaved {
	return func(ctx context.Context, kind string, f func(*layout.Line) error) error {
		parts, err := newestParts(ctx, store, b)
		if err != nil {
			return err
		}
		for _, part := range parts {
			if part.Kind != kind {
				continue
			}
			if err := readIntact(ctx, b, part, f); err != nil {
				return err
			}
		}
		return nil
	}
}

func newestParts(ctx context.Context, store *images.Store, b *layout.Bucket) ([]layout.Part, error) {
	h, err := b.History(ctx)
	if err != nil {
		return nil, err
	}
	saved, err := Load(ctx, store)
	if err != nil {
		return nil, err
	}
	s := &saved.Value
	for _, e := range slices.Backward(h.Entries) {
		isOwn := e.Branch == s.Branch || s.Inherits(e.Name)
		if !isOwn && s.ID != "" { // Without an ID, the state is lost too.
			continue
		}
		snapshot, err := b.ReadSnapshot(ctx, e.Name)
		if err == nil {
			return snapshot.Parts, nil
		}
		if !errors.Is(err, layout.ErrDamaged) && !errors.Is(err, layout.ErrExpired) {
			return nil, err
		}
	}
	return nil, nil
}

// readIntact passes the lines of a part to f, but only after the whole part has been verified.
func readIntact(ctx context.Context, b *layout.Bucket, part layout.Part, f func(*layout.Line) error) error {
	var lines []*layout.Line
	err := b.ReadPart(ctx, part.Key, func(l *layout.Line) error {
		lines = append(lines, l)
		return nil
	})
	if errors.Is(err, layout.ErrDamaged) {
		return nil
	}
	for i := 0; err == nil && i < len(lines); i++ {
		err = f(lines[i])
	}
	return err
}
