package contents

// rereadScans is the greatest number of scans over which Reread spreads its work.
const rereadScans = 240

// Reread makes the following scans read every manifest and tag again, a share at a time. Together,
// they find all that the first scan of a new Table would find.
func (c *Table) Reread() {
	total := 0
	c.eachItem(func(_ *repository, it *item) {
		it.awaitsReread = true
		total++
	})
	c.rereadShare = max(2*c.opt.PartSize, total/rereadScans+1)
}

// IsRereading reports whether a Reread needs further scans, provided that the last scan succeeded.
func (c *Table) IsRereading() bool { return c.rereadShare > 0 }

// invalidateShare selects the items that the current scan reads again.
func (c *Table) invalidateShare() {
	waiting := 0
	c.eachItem(func(r *repository, it *item) {
		if !it.awaitsReread {
			return
		}
		waiting++
		if waiting <= c.rereadShare {
			it.stamp = 0
			r.fingerprint = ""
		}
	})
	if waiting <= c.rereadShare {
		c.rereadShare = 0
	}
}

func (c *Table) eachItem(f func(*repository, *item)) {
	for _, r := range c.repositories {
		for _, it := range r.manifests {
			f(r, it)
		}
		for _, it := range r.tags {
			f(r, it)
		}
	}
}
