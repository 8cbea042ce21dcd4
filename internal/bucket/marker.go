package bucket

import (
	"context"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// ReadMarker returns the marker of the backup in a bucket.
func ReadMarker(ctx context.Context, b *layout.Bucket) (layout.Marker, error) {
	ctx = s3.WithBackoff(ctx)
	h, err := b.History(ctx)
	if err != nil {
		return layout.Marker{}, err
	}
	return markerOf(ctx, b, h, layout.Name{})
}

// inheritMarker passes the backup's marker to a store that is about to claim the bucket.
func (b *Backup) inheritMarker(ctx context.Context, h *layout.History, origin layout.Name) error {
	if b.opt.InheritMarker == nil {
		return nil
	}
	m, err := markerOf(ctx, b.bucket, h, origin)
	if err != nil {
		return err
	}
	return b.opt.InheritMarker(ctx, m)
}

// markerOf combines the markers of all open branches, so that going back in time drops no
// protection, with that of the restored snapshot origin, which may be zero.
func markerOf(ctx context.Context, b *layout.Bucket, h *layout.History, origin layout.Name) (all layout.Marker, _ error) {
	var names []layout.Name
	for _, branch := range h.Open() {
		own := h.Of(branch)
		names = append(names, own[len(own)-1].Name)
	}
	if !origin.IsZero() && !slices.Contains(names, origin) {
		names = append(names, origin)
	}
	for _, name := range names {
		m, err := lastMarker(ctx, b, h.Chain(name))
		if err != nil {
			return all, err
		}
		all = all.With(m)
	}
	return all, nil
}

// lastMarker returns the marker of the last readable snapshot of a chain. If that snapshot has
// none, as in the backups of earlier versions, it looks for traces of logins instead.
func lastMarker(ctx context.Context, b *layout.Bucket, chain []layout.Entry) (layout.Marker, error) {
	for _, e := range slices.Backward(chain) {
		snapshot, err := b.ReadSnapshot(ctx, e.Name)
		if errors.Is(err, layout.ErrDamaged) || errors.Is(err, layout.ErrExpired) {
			continue
		}
		if err != nil {
			return layout.Marker{}, err
		}
		if snapshot.Marker != nil {
			return *snapshot.Marker, nil
		}
		found, err := holdsLogins(ctx, b, snapshot)
		if err != nil {
			return layout.Marker{}, err
		}
		if found {
			return layout.Marker{Logins: true}, nil
		}
		break
	}
	hasTrail, err := b.HasTrail(ctx) // Only a registry with logins keeps one.
	return layout.Marker{Logins: hasTrail}, err
}

// holdsLogins reports whether a snapshot has tokens, accounts, or teams.
func holdsLogins(ctx context.Context, b *layout.Bucket, snapshot *layout.Snapshot) (found bool, _ error) {
	if snapshot.Kinds != nil {
		return slices.ContainsFunc(snapshot.Parts, func(p layout.Part) bool { return p.Kind == kinds.Tokens.Name }), nil
	}
	for _, p := range snapshot.Parts { // The oldest format mixes the tokens with the images.
		err := b.ReadPart(ctx, p.Key, func(l *layout.Line) error {
			found = found || kinds.Tokens.InMixedParts(l)
			return nil
		})
		if ignore(err, layout.ErrDamaged) != nil {
			return false, err
		}
	}
	return found, nil
}
