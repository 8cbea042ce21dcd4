package listings

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
)

// maxMerged keeps the merged images from displacing many listings, which cost more to rebuild.
const maxMerged = 8

// Merged holds the file systems of a request's images. Requests share it, and must not change it.
type Merged struct {
	Images     []*rootfs.FS
	Comparison *rootfs.Comparison // nil unless there are two images

	key    digest.Digest // that of the job
	reads  []*read
	memory int64 // its part of Cache.memory
}

// merge returns the result of a job whose reads have succeeded. The caller holds c.merging.
func (c *Cache) merge(ctx context.Context, j *job) (*Merged, error) {
	if m := c.findMerged(j.key); m != nil {
		return m, nil
	}
	ctx, end := bulk.Begin(ctx, bulk.Download)
	defer end()
	m := &Merged{key: j.key, reads: slices.Concat(j.reads...)}
	for _, image := range j.reads {
		var layers []rootfs.Layer
		for _, r := range image {
			layers = append(layers, r.layer)
		}
		fs, err := rootfs.Merge(ctx, layers, c.limits)
		if err != nil {
			return nil, err
		}
		m.Images = append(m.Images, fs)
		m.memory += fs.Memory()
	}
	if len(m.Images) == 2 {
		m.Comparison = rootfs.Compare(m.Images[0], m.Images[1])
		m.memory += m.Comparison.Memory()
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.merged) == maxMerged {
		c.dropOldestMerged()
	}
	c.merged = append(c.merged, m)
	c.memory += m.memory
	c.evict()
	return m, nil
}

// findMerged returns a cached result, or nil, and marks it as recently used.
func (c *Cache) findMerged(key digest.Digest) *Merged {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.merged, func(m *Merged) bool { return m.key == key })
	if i < 0 {
		return nil
	}
	m := c.merged[i]
	c.merged = append(slices.Delete(c.merged, i, i+1), m)
	return m
}

func (c *Cache) dropOldestMerged() {
	oldest := c.merged[0]
	c.dropMerged(func(m *Merged) bool { return m == oldest })
}

func (c *Cache) dropMerged(matches func(*Merged) bool) {
	c.merged = slices.DeleteFunc(c.merged, func(m *Merged) bool {
		if !matches(m) {
			return false
		}
		c.memory -= m.memory
		return true
	})
}
