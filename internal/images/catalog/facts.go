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

// RefreshHourly makes the next Scan also read the facts that change all day, such as pulls and
// findings. Only the first Scan reads them by default.
func (c *Catalog) RefreshHourly() { c.hourlyDue = true }

// scanFacts reads the facts, which have no fingerprints. It runs after the images were read, so
// that the catalog has the marker of every purge that has removed an image from it.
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

// divideFacts returns the parts of one kind. Most facts are tiny, so only their bytes count towards
// the size of a part. This limits the requests of an hour with many pulls.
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
