package transfer

import (
	"context"
	"slices"
	"sync"
)

// maxDownloads limits how many downloads are remembered.
const maxDownloads = 1024

// downloads remembers the newest running and successful downloads of layers, so that the images of
// a backlog supply each other's bases. A layer's twin is such a download from the same repository,
// platform, and build step, whose size is within 10%.
//
// A download is listed only after its own wait for a twin, so waits form no chain and no cycle.
// Each lasts at most as long as the twin's transfer. The zero value is ready to use.
type downloads struct {
	mu   sync.Mutex
	list []*download // the newest one first
}

type download struct {
	repository string
	layer      layer
	ended      chan struct{}
	isStored   bool // valid once ended is closed
}

// begin lists a download. The caller must call end once.
func (d *downloads) begin(repository string, l layer) (end func(isStored bool)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.add(repository, l)
}

// beginAfterTwin is like begin, but first waits for the layer's twin. It returns nil instead of a
// twin if there is none, if its download fails, or if ctx ends.
func (d *downloads) beginAfterTwin(ctx context.Context, repository string, s *baseSearch) (twin *layer, end func(isStored bool)) {
	// One lock covers the search and the addition, or simultaneous twins would all travel whole.
	d.mu.Lock()
	other := d.findTwin(repository, s)
	if other == nil {
		defer d.mu.Unlock()
		return nil, d.add(repository, s.layer)
	}
	d.mu.Unlock()
	select {
	case <-other.ended:
		if other.isStored {
			twin = &other.layer
		}
	case <-ctx.Done():
	}
	return twin, d.begin(repository, s.layer)
}

// findTwin requires d.mu.
func (d *downloads) findTwin(repository string, s *baseSearch) *download {
	var twins []layer
	byLayer := make(map[layer]*download)
	for _, other := range d.list {
		isSameStep := other.repository == repository && other.layer.platform == s.layer.platform && other.layer.step == s.layer.step
		if isSameStep && s.layer.isNear(other.layer) && s.allows(other.layer) {
			twins = append(twins, other.layer)
			byLayer[other.layer] = other
		}
	}
	if len(twins) == 0 {
		return nil
	}
	return byLayer[s.mostSimilar(twins)]
}

// add requires d.mu.
func (d *downloads) add(repository string, l layer) (end func(isStored bool)) {
	added := &download{repository: repository, layer: l, ended: make(chan struct{})}
	d.list = slices.Insert(d.list[:min(len(d.list), maxDownloads-1)], 0, added)
	return func(isStored bool) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !isStored {
			d.list = slices.DeleteFunc(d.list, func(other *download) bool { return other == added })
		}
		added.isStored = isStored
		close(added.ended)
	}
}
