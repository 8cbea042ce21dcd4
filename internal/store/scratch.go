package store

import "github.com/elliptics-registry/elliptics-registry/internal/store/kv"

// maxScratchBytes limits the total size of the changes that the view from Records.Scratch keeps in
// memory.
const maxScratchBytes = 2000 << 20

// Scratch returns a copy-on-write view of the store for dry runs. Writes to the view stay in
// memory, and never reach the store. The view has its own cache of lists, so a scan through it does
// not evict the lists that requests need. It logs nothing. The caller must close it before it
// closes s.
func (s *Records) Scratch() (*Records, error) {
	return New(kv.NewOverlay(s.groups.Store, maxScratchBytes), Options{
		ChunkSize: s.opt.ChunkSize, TrashGrace: s.opt.TrashGrace, Timeout: s.opt.Timeout, AllGroups: s.opt.AllGroups,
		ListMemory: s.opt.ListMemory, Now: s.opt.Now, Clock: s.clock,
	})
}
