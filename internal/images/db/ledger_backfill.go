package db

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// A registry or command without a quota writes nothing to its ledger, and leaves no other trace. A
// process therefore trusts a ledger only after it has compared it with the lists of manifests and
// tags. That comparison reads no records, except for the items that the ledger lacks.

// verifyInterval is how often a ledger in use is verified again, because another registry on the
// same store may have got the quota later than this one.
const verifyInterval = timescale.Hour

// LedgerRepositoryPrefix is the first byte of the ledger entries in which earlier releases record
// the progress of a backfill. These entries do not count.
const LedgerRepositoryPrefix = 'r'

// MaxAppendEntries is the maximum number of entries appended to a list at a time.
const MaxAppendEntries = 500

// verification records when a ledger was compared with the registry's content.
type verification struct {
	at           time.Time
	quotaChanges uint64 // the value of DB.quotaChanges
}

func (db *DB) verificationNow() verification {
	return verification{db.opt.Now(), db.quotaChanges.Load()}
}

// holds reports whether v is younger than maxAge, and the quotas have not changed since.
func (v verification) holds(now verification, maxAge time.Duration) bool {
	return v.quotaChanges == now.quotaChanges && now.at.Sub(v.at).Abs() < maxAge
}

// isFresh reports whether a ledger needs no verification.
func (db *DB) isFresh(t *totals) bool { return t.verified.holds(db.verificationNow(), verifyInterval) }

// wasVerified reports whether a ledger was verified under the current quotas, however long ago.
func (db *DB) wasVerified(t *totals) bool {
	return !t.verified.at.IsZero() && t.verified.quotaChanges == db.quotaChanges.Load()
}

// verifyLedger backfills a quota's ledger with the blobs, manifests, and tags that were pushed
// without the quota. An interrupted backfill resumes at the next call. The first backfill ends with
// a fence, which tells fsck that the ledger is complete.
func (db *DB) verifyLedger(ctx context.Context, scope *policy.Scope, ledger *cachedLedger) error {
	c, err := db.beginComparison(ctx, scope, ledger)
	if err != nil {
		return err
	}
	var entries []format.ListEntry
	flush := func() error {
		batch := entries
		entries = nil
		newestFirst(batch)
		return db.records.Append(ctx, ledger.Key(), batch...)
	}
	err = db.eachUncounted(ctx, c, func(e format.ListEntry) error {
		entries = append(entries, e)
		if len(entries) < MaxAppendEntries {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	if !c.hasFence {
		entries = append(entries, format.ListEntry{Type: format.ListFence, Timestamp: db.records.Now()})
	}
	if err := flush(); err != nil {
		return err
	}
	return db.ledgers.refresh(ctx, ledger, c.pass)
}

// QuotaUsed returns the current usage of a scope's quotas, without the reservations of pushes in
// progress. It includes the items that the next push will backfill. It writes nothing, so it works
// on a full or read-only disk.
func (db *DB) QuotaUsed(ctx context.Context, scope *policy.Scope) (used Tally, err error) {
	var isFresh bool
	ledger, err := db.ledgers.read(ctx, LedgerList(scope), func(t *totals) {
		used = t.used
		isFresh = db.isFresh(t)
	})
	if err != nil {
		return used, err
	}
	if isFresh {
		return used, nil
	}
	c, err := db.beginComparison(ctx, scope, ledger)
	if err != nil {
		return used, err
	}
	uncounted := make(map[string]int64)
	err = db.eachUncounted(ctx, c, func(e format.ListEntry) error {
		uncounted[CountKey(e.Name)] = int64(e.Size)
		return nil
	})
	if err != nil {
		return used, err
	}
	err = db.ledgers.refresh(ctx, ledger, func(t *totals) {
		used = t.with(uncounted)
		if c.hasFence && len(uncounted) == 0 {
			c.pass(t)
		}
	})
	return used, err
}

// comparison is a verification in progress.
type comparison struct {
	scope    *policy.Scope
	ledger   *cachedLedger
	begun    verification
	hasFence bool
	verified *verification // totals.verified at the beginning
}

func (db *DB) beginComparison(ctx context.Context, scope *policy.Scope, ledger *cachedLedger) (*comparison, error) {
	c := &comparison{scope: scope, ledger: ledger, begun: db.verificationNow()}
	err := db.ledgers.refresh(ctx, ledger, func(t *totals) {
		c.hasFence = t.fence > 0
		c.verified = t.verified
	})
	return c, err
}

// pass marks the ledger as verified, unless it has lost entries during the comparison.
func (c *comparison) pass(t *totals) {
	if t.verified == c.verified {
		*t.verified = c.begun
	}
}

// counts locks the totals for only one item, so that pushes continue during the comparison.
func (c *comparison) counts(item *QuotaItem) (counts bool) {
	store.View(c.ledger, func(t *totals) { counts = t.has(item) })
	return counts
}

// eachUncounted calls f with the entries that a scope's ledger lacks. It may pass a blob
// repeatedly, or one that the ledger has.
func (db *DB) eachUncounted(ctx context.Context, c *comparison, f func(format.ListEntry) error) error {
	ctx = store.IgnoreGaps(ctx) // The first verification after the repair counts the rest.
	repositories, err := db.repositoriesOf(ctx, c.scope)
	if err != nil {
		return err
	}
	// Once a quota works, damage in one repository must not stop the pushes to all others.
	var skips *store.Skips
	if c.hasFence {
		skips = new(store.Skips)
	}
	for _, repository := range repositories {
		items, err := db.uncountedItems(ctx, c, repository)
		if err := skips.Tolerate(err); err != nil {
			return err
		}
		for _, item := range items {
			if err := skips.Tolerate(db.eachEntryOf(ctx, item, f)); err != nil {
				return err
			}
		}
	}
	return nil
}

// repositoriesOf lists the repositories that a quota's scope covers.
func (db *DB) repositoriesOf(ctx context.Context, scope *policy.Scope) (names []string, err error) {
	catalog, err := db.records.List(ctx, CatalogList)
	if catalog.Has(scope.Name) {
		names = append(names, scope.Name)
	}
	if scope.Prefix {
		below, _ := catalog.Page(scope.Name+"/", catalog.Len(), func(e format.ListEntry) bool { return scope.Has(e.Name) })
		for _, e := range below {
			names = append(names, e.Name)
		}
	}
	return names, err
}

// uncountedItems returns the manifests and tags, without sizes, that are in the lists of a
// repository but not in the ledger.
func (db *DB) uncountedItems(ctx context.Context, c *comparison, repository string) (items []QuotaItem, err error) {
	manifests, tags, err := db.Lists(ctx, repository)
	if err != nil {
		return nil, err
	}
	check := func(item QuotaItem) {
		if !c.counts(&item) {
			items = append(items, item)
		}
	}
	for e := range manifests.All() {
		if d, err := UnpackDigest(e.Name); err == nil {
			check(QuotaItem{Kind: ItemManifest, Repository: repository, Digest: d})
		}
	}
	for e := range tags.All() {
		check(QuotaItem{Kind: ItemTag, Repository: repository, Tag: e.Name})
	}
	return items, nil
}

// eachEntryOf calls f with the ledger entries for a tag or manifest, if it exists. A manifest comes
// after its blobs, so that its presence in a ledger implies theirs.
func (db *DB) eachEntryOf(ctx context.Context, item QuotaItem, f func(format.ListEntry) error) error {
	rec, err := db.records.Read(ctx, item.Key())
	if err != nil {
		return err
	}
	if !Visible(rec) {
		return nil
	}
	if item.Kind == ItemTag {
		return f(item.PermanentEntry(rec.Timestamp))
	}
	doc, err := db.Document(ctx, item.Digest, rec)
	if err != nil {
		return err
	}
	for _, r := range doc.References {
		e, exists, err := db.BlobEntry(ctx, item.Repository, r.Digest)
		if err != nil {
			return err
		}
		if !exists {
			continue
		}
		if err := f(e); err != nil {
			return err
		}
	}
	item.Size = rec.Size()
	return f(item.PermanentEntry(rec.Timestamp))
}

// BlobEntry returns the ledger entry for a blob, if the repository has that blob.
func (db *DB) BlobEntry(ctx context.Context, repository string, d digest.Digest) (e format.ListEntry, exists bool, err error) {
	link, blob, err := db.ReadBlob(ctx, repository, d)
	if err != nil {
		return e, false, err
	}
	if !Visible(link) || !Visible(blob) {
		return e, false, nil
	}
	item := QuotaItem{Kind: ItemBlob, Repository: repository, Digest: d, Size: blob.Size()}
	return item.PermanentEntry(link.Timestamp), true, nil
}
