package db

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// LedgerRepositoryPrefix is the first byte of a marker entry in a quota ledger. The marker says
// that the blobs, manifests, and tags of one repository have all been added to the ledger.
const LedgerRepositoryPrefix = 'r'

// OpenLedger backfills a quota's ledger with the blobs, manifests, and tags that were pushed before
// the quota existed or while the quota was disabled. Only the first push after the quota was added
// or enabled has to wait for the backfill.
func (db *DB) OpenLedger(ctx context.Context, scope *policy.Scope) error {
	since := format.Timestamp(db.quotasSince.Load())
	list, err := db.records.List(ctx, LedgerList(scope))
	if err != nil || list.Fence() > since {
		return err
	}
	unlock, err := db.Lock(ctx, LedgerList(scope))
	if err != nil {
		return err
	}
	defer unlock()
	if list, err = db.records.List(ctx, LedgerList(scope)); err != nil || list.Fence() > since {
		return err
	}
	return db.fillLedger(ctx, scope, func(repository string) bool {
		e, ok := list.Get(string(LedgerRepositoryPrefix) + repository)
		return ok && e.Timestamp > since
	})
}

// fillLedger adds the blobs, manifests, and tags of all repositories in a quota's scope to the
// quota's ledger, except for the repositories for which skip returns true. It then appends a fence
// entry, which marks the ledger as complete.
func (db *DB) fillLedger(ctx context.Context, scope *policy.Scope, skip func(repository string) bool) error {
	repositories, err := db.repositoriesOf(ctx, scope)
	if err != nil {
		return err
	}
	for _, repository := range slices.DeleteFunc(repositories, skip) {
		if err := db.addToLedger(ctx, scope, repository); err != nil {
			return err
		}
	}
	return db.records.Append(ctx, LedgerList(scope), format.ListEntry{Type: format.ListFence, Timestamp: db.records.Now()})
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

// MaxAppendEntries is the maximum number of entries appended to a list at a time.
const MaxAppendEntries = 500

// addToLedger adds the blobs, manifests, and tags of a repository to the ledger of a quota,
// followed by a marker that says that the repository is complete.
func (db *DB) addToLedger(ctx context.Context, scope *policy.Scope, repository string) error {
	var entries []format.ListEntry
	err := db.eachQuotaItem(ctx, repository, func(t QuotaItem, ts format.Timestamp) error {
		e := format.Add(t.Entry(), ts)
		e.Size = uint64(t.Size)
		entries = append(entries, e)
		if len(entries) < MaxAppendEntries {
			return nil
		}
		newestFirst(entries)
		err := db.records.Append(ctx, LedgerList(scope), entries...)
		entries = entries[:0]
		return err
	})
	if err != nil {
		return err
	}
	entries = append(entries, format.Add(string(LedgerRepositoryPrefix)+repository, db.records.Now()))
	newestFirst(entries)
	return db.records.Append(ctx, LedgerList(scope), entries...)
}

// eachQuotaItem calls f for the tags, manifests, and referenced blobs of a repository, with the
// timestamps of their records. f may be called more than once for the same blob.
func (db *DB) eachQuotaItem(ctx context.Context, repository string, f func(QuotaItem, format.Timestamp) error) error {
	add := func(t QuotaItem, ts format.Timestamp) error {
		t.Repository = repository
		return f(t, ts)
	}
	tags, err := db.records.List(ctx, TagsList(repository))
	if err != nil {
		return err
	}
	for e := range tags.All() {
		if err := add(QuotaItem{Kind: ItemTag, Tag: e.Name}, e.Timestamp); err != nil {
			return err
		}
	}
	return db.EachManifest(ctx, repository, func(d digest.Digest, rec *format.Record, doc *Document) error {
		if err := add(QuotaItem{Kind: ItemManifest, Digest: d, Size: rec.Size()}, rec.Timestamp); err != nil {
			return err
		}
		for _, r := range doc.References {
			link, blob, err := db.ReadBlob(ctx, repository, r.Digest)
			if err != nil {
				return err
			}
			if Visible(link) && Visible(blob) {
				if err := add(QuotaItem{Kind: ItemBlob, Digest: r.Digest, Size: blob.Size()}, link.Timestamp); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// reconcileInterval is the minimum time between two calls of Reconcile that check the same quota
// ledger. The limit is needed because each refused push triggers a call, and a client may retry in
// a loop.
const reconcileInterval = 10 * time.Second

// reconcileLimiter remembers when Reconcile last checked each quota ledger.
type reconcileLimiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// begin reports whether at least reconcileInterval has passed since Reconcile last checked the
// given quota ledger. If so, it records now as the time of the last check.
func (r *reconcileLimiter) begin(list string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.last[list]; ok && now.Sub(last).Abs() < reconcileInterval {
		return false
	}
	if r.last == nil || len(r.last) >= maxReconciled {
		r.last = make(map[string]time.Time)
	}
	r.last[list] = now
	return true
}

const maxReconciled = 10_000

// Reconcile corrects a quota ledger that overcounts, by removing the entries of blobs, manifests,
// and tags that no longer exist. It does nothing if this process has reconciled the ledger within
// the last reconcileInterval.
func (db *DB) Reconcile(ctx context.Context, scope *policy.Scope) error {
	if !db.reconciled.begin(LedgerList(scope), db.opt.Now()) {
		return nil
	}
	list, err := db.records.List(ctx, LedgerList(scope))
	if err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(32)
	for e := range list.All() {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			changes, err := db.LedgerCorrection(ctx, &e)
			if err != nil {
				return err
			}
			return db.records.Append(ctx, LedgerList(scope), changes...)
		})
	}
	return errors.Join(g.Wait(), context.Cause(ctx))
}

// LedgerCorrection checks the entry e of a quota ledger, and returns the list entries that correct
// it. An entry needs a correction if its blob, manifest, or tag does not exist, or if it is a claim
// that has expired. The result is empty if e is valid.
func (db *DB) LedgerCorrection(ctx context.Context, e *format.ListEntry) (changes []format.ListEntry, err error) {
	t, id, ok := ParseItem(e.Name)
	young := e.Timestamp.Time().Add(ClaimTTL).After(db.opt.Now())
	if !ok || id != "" && young {
		return nil, nil
	}
	ts, exists, err := db.ItemExists(ctx, &t)
	if err != nil || exists && id == "" {
		return nil, err
	}
	if young && ts < e.Timestamp {
		return nil, nil // the push may still be in progress
	}
	changes = []format.ListEntry{format.Drop(e.Name, e.Timestamp)}
	if exists {
		settled := format.Add(t.Entry(), ts)
		settled.Size = e.Size
		changes = append(changes, settled)
		newestFirst(changes)
	}
	return changes, nil
}

// ItemExists reports whether a blob, manifest, or tag exists. An object that is only marked for
// deletion counts as existing, because a push can revive it. ItemExists also returns the timestamp
// of the object's record, or 0 if there is no record.
func (db *DB) ItemExists(ctx context.Context, t *QuotaItem) (format.Timestamp, bool, error) {
	rec, err := db.records.Read(ctx, t.Key())
	if err != nil || rec == nil {
		return 0, false, err
	}
	return rec.Timestamp, Visible(rec) || Revivable(rec), nil
}

// Key returns the key of the record that shows whether the item exists: the record of the manifest
// or tag, or for a blob, its link to the repository.
func (i *QuotaItem) Key() string {
	switch i.Kind {
	case ItemManifest:
		return ManifestKey(i.Repository, i.Digest)
	case ItemTag:
		return TagKey(i.Repository, i.Tag)
	}
	return LinkKey(i.Repository, i.Digest)
}
