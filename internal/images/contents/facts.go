package contents

import (
	"context"
	"math/bits"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// fact is a single fact, or a run of them (see factList).
type fact struct {
	sum   checksum // changes whenever the lines change
	place uint32   // see Table.placeOf
	size  int      // the length of the lines in bytes, which is an estimate for a run
	lines func(context.Context) ([]byte, error)
}

func factLines(ctx context.Context, facts []*fact) (all []byte, _ error) {
	for _, f := range facts {
		lines, err := f.lines(ctx)
		if isLost(err) {
			return nil, ErrChanged
		}
		if err != nil {
			return nil, err
		}
		all = append(all, lines...)
	}
	return all, nil
}

// RefreshHourly makes the next Scan also read the frequently changing data that is backed up only
// once an hour, such as pull times and scan findings. Without this call, only the first Scan reads
// that data.
func (c *Table) RefreshHourly() { c.hourlyDue = true }

// scanFacts reads the backed-up data other than manifests and tags, such as tokens.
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
	for _, k := range kinds.Facts() {
		isUrgent := k.OfScans && scanned != c.scanned
		canWait := k.Hourly && !c.hourlyDue && !isUrgent
		if !canWait || c.wasRepaired(ctx, k) {
			if err := c.scanKind(ctx, k, repositories); err != nil {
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
func (c *Table) scanKind(ctx context.Context, k *kinds.Kind, repositories []string) (err error) {
	var facts []*fact
	gaps := c.newGaps()
	if k.PerRepository != nil {
		facts, err = c.readLists(gaps.Tolerate(ctx), k, repositories)
	} else {
		facts, err = c.readFacts(ctx, k, gaps)
	}
	if err != nil {
		return err
	}
	c.facts[k] = c.divideFacts(k, facts)
	c.gaps[k] = gaps.Lists()
	return nil
}

// readFacts reads a kind in full, because there is no cheap way to detect its changes.
func (c *Table) readFacts(ctx context.Context, k *kinds.Kind, gaps *store.Gaps) (facts []*fact, err error) {
	isCurrent := make(map[string]bool)
	add := func(saved kinds.Fact) error {
		line, err := saved.Line.Encode()
		isCurrent[saved.Key] = true
		facts = append(facts, &fact{
			sum: checksumOf(line), place: c.placeOf("", saved.Key), size: len(line),
			lines: func(context.Context) ([]byte, error) { return line, nil },
		})
		return err
	}
	damagedPurges := make(map[string]bool)
	source := kinds.Source{Store: c.store, Tokens: c.opt.Tokens, OnDamagedPurge: func(key string) { damagedPurges[key] = true }}
	err = k.Save(gaps.Tolerate(ctx), k, source, add)
	if err == nil && len(damagedPurges) > 0 {
		err = c.addSavedPurges(ctx, damagedPurges, add)
	}
	if err == nil && k == kinds.Tokens {
		err = c.addSavedGrants(ctx, gaps, isCurrent, add)
	}
	return facts, err
}

// divideFacts distributes facts over parts by linear hashing, so that a changed fact changes only
// its own part, and growth splits only one part at a time. The number of parts depends on the total
// size of the lines. Most lines are tiny, so there are few uploads even if many lines have changed.
func (c *Table) divideFacts(k *kinds.Kind, facts []*fact) (parts []*Part) {
	size := 0
	for _, f := range facts {
		size += f.size
	}
	partBytes := c.opt.PartSize * bytesPerEntry
	shares := make([][]*fact, (size+partBytes-1)/partBytes)
	mask := uint32(1)<<bits.Len(uint(len(shares))) - 1
	for _, f := range facts {
		i := f.place & mask
		if int(i) >= len(shares) {
			i &= mask >> 1
		}
		shares[i] = append(shares[i], f)
	}
	for _, share := range shares {
		parts = append(parts, newPart(k.Name, nil, share))
	}
	return parts
}
