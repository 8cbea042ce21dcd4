package kinds

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// RefusedBy returns the entries of a denylist that enforce the blocks and purges among some
// decisions without deleting anything. It leaves out the purges of content that the store lacks.
func RefusedBy(ctx context.Context, store *images.Store, decisions []Decision) (entries []denylist.Entry, _ error) {
	for _, d := range decisions {
		switch d := d.(type) {
		case block:
			entries = append(entries, denylist.Entry(*d.Blocked))
		case purge:
			isStored, err := store.HasContentOf(ctx, *d.Purged)
			if err != nil {
				return nil, err
			}
			if isStored {
				entries = append(entries, denylist.Entry{Image: denylist.PurgedName(d.Purged.Repository, d.Purged.Digest), Reason: "it was purged"})
			}
		}
	}
	return entries, nil
}
