package integrity

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// addToLedgers records the expectation that the blob, manifest, or tag t is in the ledger of each
// quota that covers the repository.
func (a *analysis) addToLedgers(repository string, t db.QuotaItem) {
	for _, scope := range a.Rules().Scopes(repository) {
		a.facts.add(listKeyOf(keyLedger, db.LedgerList(&scope), ""), string(factListed)+t.Entry())
	}
}

// appendToLedgers adds the blob, manifest, or tag t to the ledger of each quota that covers its
// repository. The argument ts is the timestamp of t's record.
func (checker *Checker) appendToLedgers(ctx context.Context, t db.QuotaItem, ts format.Timestamp) error {
	for _, scope := range checker.Rules().Scopes(t.Repository) {
		e := format.Add(t.Entry(), ts)
		e.Size = uint64(t.Size)
		if err := checker.records.Append(ctx, db.LedgerList(&scope), e); err != nil {
			return err
		}
	}
	return nil
}

// checkLedger compares a quota's ledger with wantEntries, which names the blobs, manifests, and
// tags that really exist.
func (a *analysis) checkLedger(ctx context.Context, listKey []byte, wantEntries [][]byte) error {
	_, list, _ := parseListKey(listKey)
	others, open := a.unmatched(listKey), false
	entries, err := a.readEntries(ctx, list, wantEntries, func(e *format.ListEntry) {
		open = open || e.Type == format.ListFence
		others.add(e)
	})
	if err != nil {
		return err
	}
	// A ledger is first filled from the records, and is then marked as complete with a fence entry
	// (format.ListFence). A ledger without a fence needs no check, because the next push fills it.
	if !open {
		return nil
	}
	for i := range entries {
		if entries[i].present() {
			continue
		}
		if err := a.reportUncounted(ctx, list, string(wantEntries[i]), entries[i].ts); err != nil {
			return err
		}
	}
	return others.eachStable(func(name string, m listEntry) error {
		if name == "" || name[0] == db.LedgerRepositoryPrefix {
			return nil
		}
		e := format.Add(name, m.ts)
		e.Size = m.size
		changes, err := a.LedgerCorrection(ctx, &e)
		if err != nil {
			return err
		}
		if len(changes) == 0 {
			return nil
		}
		t, claim, _ := db.ParseItem(name)
		gone, err := a.removed(ctx, t.Key(), 0)
		if err != nil {
			return err
		}
		if !gone && claim == "" {
			return nil
		}
		a.report(check.Finding{Problem: "leftover of a quota", Path: t.String(), Detail: "counted, but missing"}, func() error {
			return a.records.Append(ctx, list, changes...)
		})
		return nil
	})
}

// reportUncounted reports an item that a ledger lacks. dropped is the timestamp of its removal from
// the ledger, or 0. That removal is newer than the item if the item's tombstone was lost.
func (a *analysis) reportUncounted(ctx context.Context, list, name string, dropped format.Timestamp) error {
	t, _, ok := db.ParseItem(name)
	if !ok {
		return nil
	}
	item, err := a.records.Read(ctx, t.Key())
	exists := db.Visible(item) || db.Revivable(item)
	if err != nil {
		return err
	}
	if !exists || !a.stable(item.Changed()) && !a.isDamaged(list) {
		return nil
	}
	key := ""
	switch t.Kind {
	case db.ItemBlob:
		key = db.BlobKey(t.Digest)
	case db.ItemManifest:
		key = db.ManifestKey(t.Repository, t.Digest)
	}
	if key != "" {
		rec, err := a.records.Read(ctx, key)
		if err != nil {
			return err
		}
		if !db.Visible(rec) {
			return nil
		}
		t.Size = rec.Size()
	}
	a.report(check.Finding{Problem: "missing in a quota", Path: t.String(), Detail: "exists, but is not counted"}, func() error {
		e := format.Add(name, max(item.Timestamp, dropped.Next()))
		e.Size = uint64(t.Size)
		return a.records.Append(ctx, list, e)
	})
	return nil
}
