package quorum

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// chunkRepairs tracks the background repairs of chunks. If maxChunkRepairs repairs are already
// running, a further repair is skipped and left to the next reader or to the "scrub" command.
type chunkRepairs struct {
	mu      sync.Mutex
	running map[string]bool // the keys of the chunks that are being repaired
}

const maxChunkRepairs = 2

// begin registers the repair of a chunk. It returns false if that chunk is already being repaired,
// or if too many repairs are running.
func (h *chunkRepairs) begin(key string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running[key] || len(h.running) >= maxChunkRepairs {
		return false
	}
	if h.running == nil {
		h.running = make(map[string]bool)
	}
	h.running[key] = true
	return true
}

func (h *chunkRepairs) end(key string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.running, key)
}

// repairChunkLater copies a chunk from one group to the groups that have lost it, in the
// background.
func (gs *Groups) repairChunkLater(id format.ContentID, n, size int, from uint32, lost []uint32) {
	key := format.ChunkKey(id, n)
	if !gs.chunkRepairs.begin(key) {
		return
	}
	gs.Tasks.Start(gs.opt.Timeout, func(ctx context.Context) {
		defer gs.chunkRepairs.end(key)
		v, err := gs.ReadChunk(ctx, from, id, n, size)
		if err != nil {
			return // the next reader of the chunk will encounter the error and report it
		}
		defer v.Release()
		for _, g := range lost {
			err := gs.Store.Write(ctx, g, key, kv.Write{Data: [][]byte{v.Data}, Timestamp: gs.Clock.Next(), Flags: format.FlagsChunk})
			if err != nil {
				gs.Failed(g, err)
				continue
			}
			gs.Repaired(g, RepairedContent)
			gs.opt.Logger.Warn("restored a lost chunk", "group", g, "from", from, "key", key)
		}
	})
}
