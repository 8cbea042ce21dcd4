package store

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A process that crashes during an upload leaves chunks that no record references. To make such
// chunks discoverable, a writer adds an entry to the trash before it sends the first chunk of an
// extent. This entry is called an intent. Once the intent is older than MinContentGrace, emptying
// the trash removes the extent unless a record references it.

const (
	// firstIntentChunks is the number of chunks that an extent's first intent covers. The writer
	// does not know the final number, so whenever it has used up an intent, it adds another that
	// covers intentGrowth times as many. Covering too many chunks is harmless, because emptying the
	// trash then merely tries to remove keys that do not exist.
	firstIntentChunks = 16
	intentGrowth      = 4
)

// sendIntent describes the trash entry that a writer adds before it sends the chunks of an extent.
// The entry causes the chunks to be removed if no record ever references them, for example because
// the process crashes.
type sendIntent struct {
	extent format.ContentID
	chunks int           // number of chunks that the entry covers
	logged chan struct{} // closed when a majority has stored the entry, or when err is set
	err    error
}

// logIntent starts writing a trash entry (see sendIntent) that covers the given number of chunks
// from the start of an extent. The caller must hold w.mu.
func (w *ContentWriter) logIntent(extent format.ContentID, chunks int) {
	s := &sendIntent{extent: extent, chunks: chunks, logged: make(chan struct{})}
	w.intent = s
	ts := w.store.clock.Next()
	w.pending.Go(func() {
		defer close(s.logged)
		ctx, cancel := context.WithTimeout(w.withDeferral(context.Background()), w.store.opt.Timeout)
		defer cancel()
		begun := time.Now()
		s.err = w.store.addIntent(ctx, ts, w.name, w.base.ID, extent, chunks)
		if s.err == nil && time.Since(begun) < farLatency {
			w.store.nearby.Store(true)
		}
	})
}

func (s *Records) addIntent(ctx context.Context, ts format.Timestamp, name string, content, extent format.ContentID, chunks int) error {
	// The extent's real size is not known yet, but removing it requires only the number of chunks.
	// So pretend that each chunk has one byte.
	x := format.Extent{ID: extent, Chunk: 1, Size: uint64(chunks)}
	return s.AddTrash(ctx, format.TrashEntry{Timestamp: ts, Sent: ts, Content: format.Content{ID: content, Extents: []format.Extent{x}}, Paths: []string{name}})
}
