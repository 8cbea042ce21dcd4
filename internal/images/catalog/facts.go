package catalog

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// fact is an entry that is neither a manifest nor a tag.
type fact struct {
	item
	read func(context.Context) (statefile.Line, error) // if not nil, reads a line that is too large to keep in memory
}

// largeFactSize is the assumed length of a line that is not kept in memory, in bytes.
const largeFactSize = 8 << 10

// RefreshHourly makes the next Scan also read the frequently changing data that is backed up only
// once an hour, such as pull times and scan findings. Without this call, only the first Scan reads
// that data.
func (c *Catalog) RefreshHourly() { c.hourlyDue = true }

// scanFacts reads the data other than manifests and tags. That data has no fingerprints to detect
// changes, so it is read in full. scanFacts must run after the images were read: if a purge has
// removed an image from the catalog, the catalog then also has that purge's marker.
func (c *Catalog) scanFacts(ctx context.Context, repositories []string) error {
	if c.hourlyDue {
		// A failure of these writes must not stop the backup, and the next hour repeats them.
		_ = c.store.StorePulls(ctx)
		_ = c.store.ListEarlierPurges(ctx)
	}
	source := kinds.Source{Store: c.store, Repositories: repositories, Tokens: c.opt.Tokens}
	for _, k := range kinds.Facts() {
		if k.Hourly && !c.hourlyDue {
			continue
		}
		var facts []*fact
		err := k.Save(ctx, k, source, func(saved kinds.Fact) error {
			f := &fact{item: item{name: saved.Key}, read: saved.Read}
			facts = append(facts, f)
			err := c.setLine(&f.item, "", saved.Line)
			if f.read != nil {
				f.line = nil
				f.size = largeFactSize
			}
			return err
		})
		if err != nil {
			return err
		}
		c.facts[k] = c.divideFacts(k, facts)
	}
	c.hourlyDue = false
	return nil
}

// divideFacts divides the facts of one kind into parts. Most facts are tiny, so the number of parts
// depends on their total size rather than on their count. This keeps the number of uploads low in
// an hour with many pulls.
func (c *Catalog) divideFacts(k *kinds.Kind, facts []*fact) []Part {
	bytes := 0
	for _, f := range facts {
		bytes += int(f.size)
	}
	return c.divide(k.Name, (bytes+bytesPerEntry-1)/bytesPerEntry, func(yield func(entry) bool) {
		for _, f := range facts {
			if !yield(entry{item: &f.item, read: f.read}) {
				return
			}
		}
	})
}
