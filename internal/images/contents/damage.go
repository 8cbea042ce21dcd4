package contents

import (
	"context"
	"errors"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// Damage must neither stop the backup nor spread to it. A scan merges each damaged list with its
// version in the last snapshot, and reports a problem, so that the last complete snapshot is kept.

func isLost(err error) bool { return images.IsLost(err) || errors.Is(err, ErrLost) }

func (c *Table) newGaps() *store.Gaps { return &store.Gaps{Earlier: c.saved.Entries} }

// checkLoss reports a pending loss, during which even intact lists may lack entries. It restores
// lost prohibitions first, because a restore takes them only from the newest snapshot.
func (c *Table) checkLoss(ctx context.Context) error {
	records := c.store.DB().Records()
	var gaps store.Gaps
	err := records.CheckComplete(gaps.Tolerate(ctx))
	c.loss = gaps.LostAt()
	if err != nil {
		return err
	}
	if c.loss.IsZero() {
		return nil
	}
	c.problems = append(c.problems, images.DamagedList(store.AnyList))
	return c.saved.MergeProhibitions(ctx, records)
}

// wasRepaired reports whether a list that was damaged when the kind was last read is intact now.
func (c *Table) wasRepaired(ctx context.Context, k *kinds.Kind) bool {
	return slices.ContainsFunc(c.gaps[k], func(name string) bool {
		list, err := c.store.DB().Records().SalvageList(ctx, name)
		return err == nil && !list.Damaged()
	})
}

// addSavedGrants keeps the accounts of the last snapshot while a list of grants is damaged, unless
// a revocation may be lost. A restore merges the versions of an account, and skips revoked parts.
func (c *Table) addSavedGrants(ctx context.Context, gaps *store.Gaps, isCurrent map[string]bool, add func(kinds.Fact) error) error {
	hasDamagedGrants := slices.ContainsFunc(gaps.Lists(), func(name string) bool { return schema.Of(name).RevokedBy != "" })
	if !hasDamagedGrants || gaps.LacksGrants() {
		return nil
	}
	lines, err := c.saved.Grants(ctx)
	if err != nil {
		return err
	}
	for _, l := range lines {
		if isCurrent[string(l.Token)] {
			continue
		}
		if err := add(kinds.Fact{Key: string(l.Token), Line: l}); err != nil {
			return err
		}
	}
	return nil
}

// addSavedPurges keeps the purges of the last snapshot whose tombstones are damaged. Without them,
// the restore of an older snapshot would bring the purged content back.
func (c *Table) addSavedPurges(ctx context.Context, isDamaged map[string]bool, add func(kinds.Fact) error) error {
	c.problems = append(c.problems, images.Problem{Reason: `the record of a purge is damaged; run "repair"`})
	lines, err := c.saved.Purges(ctx)
	if err != nil {
		return err
	}
	for _, l := range lines {
		if !isDamaged[l.Purged.Key()] {
			continue
		}
		if err := add(kinds.Fact{Key: l.Purged.Key(), Line: l}); err != nil {
			return err
		}
	}
	return nil
}
