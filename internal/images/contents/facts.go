package contents

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// fact is a backed-up item that is neither a manifest nor a tag, such as a token.
type fact struct {
	item
	// read, if not nil, fetches the fact's line from the store. It is set for a line that is too
	// large to keep in memory.
	read func(context.Context) (statefile.Line, error)
}

// largeFactSize is the assumed length in bytes of a line that is too large to keep in memory, such
// as a vulnerability report. The length is needed to divide the lines into parts.
const largeFactSize = 8 << 10

// RefreshHourly makes the next Scan also read the frequently changing data that is backed up only
// once an hour, such as pull times and scan findings. Without this call, only the first Scan reads
// that data.
func (c *Table) RefreshHourly() { c.hourlyDue = true }

// scanFacts reads the backed-up data other than manifests and tags, such as tokens. There is no
// cheap way to detect changes in this data, so it is read in full.
//
// The facts include the records of purges (images.PurgeMarker), which keep a restore from bringing
// purged images back. scanFacts must therefore run after the images were read. In the opposite
// order, a snapshot taken during a purge could lack both the image and the record of its purge.
func (c *Table) scanFacts(ctx context.Context, repositories []string) error {
	if c.hourlyDue {
		// Bring the store up to date before reading it: flush the buffered pull times, and add the
		// purges of earlier releases to db.PurgedList. Ignore the errors, because they must not
		// stop the backup, and the calls are repeated in an hour.
		_ = c.store.StorePulls(ctx)
		_ = c.store.ListEarlierPurges(ctx)
	}
	scanned, err := scans.New(c.store).LastChange(ctx)
	if err != nil {
		return err
	}
	source := kinds.Source{Store: c.store, Repositories: repositories, Tokens: c.opt.Tokens}
	for _, k := range kinds.Facts() {
		isUrgent := k.OfScans && scanned != c.scanned
		canWait := k.Hourly && !c.hourlyDue && !isUrgent
		if !canWait || c.wasRepaired(ctx, k) {
			if err := c.scanKind(ctx, k, source); err != nil {
				return err
			}
		}
		for _, list := range c.gaps[k] {
			if p := images.DamagedList(list); !slices.Contains(c.problems, p) {
				c.problems = append(c.problems, p)
			}
		}
	}
	c.hourlyDue = false
	c.scanned = scanned
	return nil
}

// scanKind reads the facts of one kind.
func (c *Table) scanKind(ctx context.Context, k *kinds.Kind, source kinds.Source) error {
	var facts []*fact
	add := func(saved kinds.Fact) error {
		f := &fact{item: item{name: saved.Key}, read: saved.Read}
		facts = append(facts, f)
		err := c.setLine(&f.item, "", saved.Line)
		if f.read != nil {
			f.line = nil
			f.size = largeFactSize
		}
		return err
	}
	gaps := c.newGaps()
	if err := k.Save(gaps.Tolerate(ctx), k, source, add); err != nil {
		return err
	}
	if k == kinds.Tokens {
		if err := c.addSavedGrants(ctx, gaps.Lists(), facts, add); err != nil {
			return err
		}
	}
	c.facts[k] = c.divideFacts(k, facts)
	c.gaps[k] = gaps.Lists()
	return nil
}

// divideFacts divides the lines of one kind of data, such as pull times, into parts. The number of
// parts depends on the total size of the lines, not on their count. Most lines are tiny, so this
// yields few parts, and thus few uploads even if many lines have changed.
func (c *Table) divideFacts(k *kinds.Kind, facts []*fact) []Part {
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
