package db

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Each refused push calls Reconcile, and a client may retry in a loop. The pause between two checks
// of a ledger is therefore reconcileInterval for each smallLedger entries.
const (
	reconcileInterval    = 10 * time.Second
	maxReconcileInterval = 10 * time.Minute
	smallLedger          = 1000
	// reconcileWait is how long a push waits for the check of a larger ledger.
	reconcileWait = 5 * time.Second
)

// reconcileLimiter remembers when Reconcile last checked each quota ledger.
type reconcileLimiter struct {
	mu   sync.Mutex
	last map[string]verification
}

// begin reports whether a ledger with the given number of entries is due for a check. If so, it
// records now as the last check.
func (r *reconcileLimiter) begin(list string, entries int, now verification) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	pause := min(time.Duration(1+entries/smallLedger)*reconcileInterval, maxReconcileInterval)
	if r.last[list].holds(now, pause) {
		return false
	}
	if r.last == nil || len(r.last) >= maxReconciled {
		r.last = make(map[string]verification)
	}
	r.last[list] = now
	return true
}

const maxReconciled = 10_000

// Reconcile corrects a quota ledger that overcounts, by removing expired claims and the entries of
// blobs, manifests, and tags that no longer exist. If this process has recently reconciled the
// ledger, it examines only the claims. The check of a large ledger may finish in the background.
func (db *DB) Reconcile(ctx context.Context, scope *policy.Scope) error {
	list := LedgerList(scope)
	var entries int
	var claims []format.ListEntry
	_, err := db.ledgers.read(ctx, list, func(t *totals) {
		entries = t.names
		for _, name := range slices.Sorted(maps.Keys(t.claims.open)) {
			claims = append(claims, t.claims.open[name])
		}
	})
	switch {
	case err != nil:
		return err
	case !db.reconciled.begin(list, entries, db.verificationNow()):
		return db.correctEntries(ctx, list, claims)
	case entries <= smallLedger:
		return db.correctLedger(ctx, list)
	}
	done := make(chan error, 1)
	db.records.Groups().Tasks.Start(maxReconcileInterval, func(ctx context.Context) { done <- db.correctLedger(ctx, list) })
	select {
	case err := <-done:
		return err
	case <-time.After(reconcileWait):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// correctionBatch is how many entries correctLedger checks at a time.
const correctionBatch = 128

// correctLedger continues after an error, so that one unreadable record does not keep a quota full.
func (db *DB) correctLedger(ctx context.Context, list string) error {
	var batch []format.ListEntry
	var failure error
	err := db.ledgers.eachCurrent(ctx, list, func(e format.ListEntry) error {
		batch = append(batch, e)
		if len(batch) == correctionBatch {
			failure = cmp.Or(failure, db.correctEntries(ctx, list, batch))
			batch = nil
		}
		return context.Cause(ctx)
	})
	return cmp.Or(err, failure, db.correctEntries(ctx, list, batch))
}

func (db *DB) correctEntries(ctx context.Context, list string, entries []format.ListEntry) error {
	var g errgroup.Group
	g.SetLimit(32)
	for _, e := range entries {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			changes, err := db.LedgerCorrection(ctx, &e)
			if err != nil {
				return err
			}
			return db.records.Append(ctx, list, changes...)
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
	if err != nil {
		return nil, err
	}
	if exists && id == "" {
		return nil, nil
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
	if err != nil {
		return 0, false, err
	}
	if rec == nil {
		return 0, false, nil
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
