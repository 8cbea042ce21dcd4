package contents

import (
	"maps"
	"slices"
)

// rereadScans is the greatest number of scans over which Reread spreads its work.
const rereadScans = 240

// Reread makes the following scans read every manifest and tag again, a share at a time. Together,
// they find all that the first scan of a new Table would find.
func (c *Table) Reread() {
	total := 0
	for _, r := range c.repositories {
		r.awaitsReread = true
		for _, it := range r.items() {
			it.set(awaitsReread, true)
			total++
		}
	}
	clear(c.lists)
	c.rereadShare = max(2*c.opt.PartSize, total/rereadScans+1)
}

// IsRereading reports whether a Reread needs further scans, provided that the last scan succeeded.
func (c *Table) IsRereading() bool { return c.rereadShare > 0 }

// invalidateShare selects the items that the current scan reads again.
func (c *Table) invalidateShare() {
	left := c.rereadShare
	for _, name := range slices.Sorted(maps.Keys(c.repositories)) {
		r := c.repositories[name]
		if !r.awaitsReread {
			continue
		}
		for _, it := range r.items() {
			if !it.has(awaitsReread) {
				continue
			}
			if left == 0 {
				return
			}
			left--
			c.invalidate(r, it)
		}
		r.awaitsReread = false
	}
	c.rereadShare = 0
}

// invalidate makes the next scan read an item again.
func (c *Table) invalidate(r *repository, it *item) {
	c.mu.Lock()
	defer c.mu.Unlock()
	it.entryHash = mustReread
	r.scanned = scannedLists{}
}
