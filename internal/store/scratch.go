package store

import (
	"cmp"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// maxScratchBytes limits the total size of the changes that the view of Records.WithScratch keeps
// in memory.
const maxScratchBytes = 2000 << 20

// WithScratch calls f with a copy-on-write view of the store for dry runs. Writes to the view stay
// in memory, and never reach the store. The view has its own cache of lists, so a scan through it
// does not evict the lists that requests need. It logs nothing.
func (s *Records) WithScratch(f func(scratch *Records) error) error {
	return s.WithLimitedScratch(maxScratchBytes, f)
}

// WithLimitedScratch is like WithScratch, but writes fail with kv.ErrOverlayFull as soon as the
// changes would exceed maxBytes.
func (s *Records) WithLimitedScratch(maxBytes int64, f func(scratch *Records) error) error {
	overlay := kv.NewOverlay(s.groups.Store, int(min(maxBytes, maxScratchBytes)))
	defer overlay.Close()
	scratch, err := New(overlay, Options{
		ChunkSize: s.opt.ChunkSize, TrashGrace: s.opt.TrashGrace, Timeout: s.opt.Timeout, AllGroups: s.opt.AllGroups,
		ListMemory: s.opt.ListMemory, Now: s.opt.Now, Clock: s.clock, LastLoss: s.opt.LastLoss, LastHole: s.opt.LastHole,
		NodeStart: s.opt.NodeStart,
	})
	if err != nil {
		return err
	}
	err = f(scratch)
	return cmp.Or(err, scratch.Close())
}
