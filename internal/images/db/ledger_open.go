package db

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// verifyTimeout limits a verification, which outlives the requests that wait for it.
	verifyTimeout = time.Hour
	// preloadManifests is the size of a scope from which PreloadLedgers opens its ledger.
	preloadManifests = 200
	// preloadPause is how long PreloadLedgers waits before it tries again.
	preloadPause = 5 * time.Second
)

// verifyJob is a call of verifyLedger in the background.
type verifyJob struct {
	ledger *cachedLedger
	done   chan struct{}
	err    error
}

// OpenLedger waits until a quota's ledger is verified. If ctx ends first, it fails with
// store.ErrLoading, and the verification continues. It does not wait for the hourly repetition,
// unless the ledger is small.
func (db *DB) OpenLedger(ctx context.Context, scope *policy.Scope) error {
	_, err := db.openLedger(ctx, scope)
	return err
}

func (db *DB) openLedger(ctx context.Context, scope *policy.Scope) (*cachedLedger, error) {
	ledger := db.ledgers.cache.Get(LedgerList(scope))
	var isFresh, mayProceed bool
	store.View(ledger, func(t *totals) {
		isFresh = db.isFresh(t)
		mayProceed = db.isComplete(t) && t.names > smallLedger
	})
	if isFresh {
		return ledger, nil
	}
	if db.records.Groups().Tasks.Closed() {
		return nil, fmt.Errorf("quota of %s: %w", scope, context.Canceled)
	}
	if mayProceed {
		db.startVerification(*scope, ledger, nil)
		return ledger, nil
	}
	job := db.startVerification(*scope, ledger, kv.DeferralOf(ctx))
	select {
	case <-job.done:
		return job.ledger, job.err
	case <-ctx.Done():
		return nil, fmt.Errorf("quota of %s: %w: %w", scope, store.ErrLoading, context.Cause(ctx))
	}
}

// startVerification returns the running verification of a ledger, or starts one. A new one shares
// the sync of the waiting request, if there is one, until that request ends.
func (db *DB) startVerification(scope policy.Scope, ledger *cachedLedger, request *kv.Deferral) *verifyJob {
	job := &verifyJob{ledger: ledger, done: make(chan struct{})}
	running, isRunning := db.verifying.LoadOrStore(ledger.Key(), job)
	if isRunning {
		return running.(*verifyJob)
	}
	db.records.Groups().Tasks.Start(verifyTimeout, func(ctx context.Context) {
		job.err = db.verifyLedger(kv.WithDeferral(ctx, request), &scope, ledger)
		if job.err != nil {
			// The next push waits for another attempt, and reports its error.
			store.View(ledger, func(t *totals) { *t.verified = verification{} })
		}
		db.verifying.Delete(ledger.Key())
		close(job.done)
	})
	return job
}

// PreloadLedgers opens the ledgers of large quotas, so that the first push need not. It does so
// again after each change of the quotas, until ctx ends. It waits while mayWrite returns false.
func (db *DB) PreloadLedgers(ctx context.Context, mayWrite func() bool) {
	for {
		for range loop.NowAndEvery(ctx, preloadPause) {
			if len(quotasOf(db.Rules())) == 0 {
				break
			}
			if !mayWrite() {
				continue
			}
			if err := db.openLargeLedgers(ctx); err == nil || kv.IsDamage(err) {
				break
			}
		}
		select {
		case <-db.quotasChanged:
		case <-ctx.Done():
			return
		}
	}
}

// openLargeLedgers opens one ledger at a time, which leaves the other processors to requests. It
// fails only if it cannot find the large scopes, for example before a cluster has a quorum.
func (db *DB) openLargeLedgers(ctx context.Context) error {
	ctx = store.IgnoreGaps(ctx)
	catalog, err := db.records.List(ctx, CatalogList)
	if err != nil {
		return err
	}
	repositories, _ := catalog.Names("", catalog.Len())
	repositories = slices.DeleteFunc(repositories, func(name string) bool { return len(db.Rules().Scopes(name)) == 0 })
	manifests := make(map[string]int) // by scope
	for batch := range slices.Chunk(repositories, store.BulkReads) {
		lists := make([]string, len(batch))
		for i, repository := range batch {
			lists[i] = ManifestsList(repository)
		}
		err := db.records.EachList(ctx, lists, func(i int, list *store.List) error {
			for _, scope := range db.Rules().Scopes(batch[i]) {
				before := manifests[scope.String()]
				manifests[scope.String()] += list.Len()
				if before < preloadManifests && before+list.Len() >= preloadManifests {
					_ = db.OpenLedger(ctx, &scope) // The next push reports a failure.
				}
			}
			return context.Cause(ctx)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
