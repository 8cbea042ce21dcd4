package images_test

import (
	"bytes"
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Bugs that come from knowing what other groups have, or will have.
type (
	announcedIsIn struct{ *mutant }
	notSentYet    struct{ *mutant }
	swapAlone     struct{ *mutant }
)

// A push takes a blob that somebody else has announced for one that is there.
func (m announcedIsIn) Write(ctx context.Context, g uint32, key string, w replica.Write) error {
	if rec := written("blob:", key, w); db.Visible(rec) && m.stored(ctx, g, key) == nil {
		announced := 0
		format.EachListEntry(m.copies("users:@" + strings.TrimPrefix(key, "blob:"))[g], func(e format.ListEntry, _ []byte) {
			if e.Type == format.ListAdd {
				announced++
			}
		})
		if announced > 1 {
			return nil
		}
	}
	return m.Store.Write(ctx, g, key, w)
}

// The trash does not know what is being sent.
func (m notSentYet) Write(ctx context.Context, g uint32, key string, w replica.Write) error {
	sent := false
	if strings.HasPrefix(key, "trash:") {
		format.EachTrash(bytes.Join(w.Data, nil), func(e format.TrashEntry) { sent = e.Sent > 0 })
	}
	if sent {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}

// Ballots are void, so that an immutable tag is what a majority has last.
func (m swapAlone) Write(ctx context.Context, g uint32, key string, w replica.Write) error {
	if strings.HasPrefix(key, "ballot:") {
		return nil
	}
	return m.Store.Write(ctx, g, key, w)
}
