package db

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A push may rely on a quota's ledger only after this process has verified it (ledger_backfill.go).
// That can take longer than a request, so it runs as a background job, one for each ledger. This
// file starts the job, and decides whether a request waits for it:
//
//   - If the ledger was verified within verifyInterval, there is no job.
//   - If a large ledger was verified earlier, the request goes on while the job repeats that.
//   - Otherwise, the request waits.

// verifyTimeout limits a job, which outlives the requests that wait for it.
const verifyTimeout = time.Hour

// verifyJob is a call of verifyLedger in the background.
type verifyJob struct {
	ledger *cachedLedger
	done   chan struct{}
	err    error
}

// OpenLedger waits until a quota's ledger is verified. If ctx ends first, it fails with
// store.ErrLoading, and the verification continues.
func (db *DB) OpenLedger(ctx context.Context, scope *policy.Scope) error {
	_, err := db.openLedger(ctx, scope)
	return err
}

func (db *DB) openLedger(ctx context.Context, scope *policy.Scope) (*cachedLedger, error) {
	ledger := db.ledgers.cache.Get(LedgerList(scope))
	var isFresh, wasVerified, isLarge bool
	store.View(ledger, func(t *totals) {
		isFresh = db.isFresh(t)
		wasVerified = db.wasVerified(t)
		isLarge = t.names > smallLedger
	})
	switch {
	case isFresh:
		return ledger, nil
	case db.records.Groups().Tasks.Closed():
		return nil, fmt.Errorf("quota of %s: %w", scope, context.Canceled)
	case wasVerified && isLarge:
		db.startVerifyJob(*scope, ledger, nil)
		return ledger, nil
	}
	job := db.startVerifyJob(*scope, ledger, kv.DeferralOf(ctx))
	select {
	case <-job.done:
		return job.ledger, job.err
	case <-ctx.Done():
		return nil, fmt.Errorf("quota of %s: %w: %w", scope, store.ErrLoading, context.Cause(ctx))
	}
}

// startVerifyJob returns the running job of a ledger, or starts one.
//
// sharedSync is that of the waiting request, or nil. A new job joins it until the request ends, so
// that the job sees the request's unsynced writes, and adds no sync of its own.
func (db *DB) startVerifyJob(scope policy.Scope, ledger *cachedLedger, sharedSync *kv.Deferral) *verifyJob {
	job := &verifyJob{ledger: ledger, done: make(chan struct{})}
	running, isRunning := db.verifying.LoadOrStore(ledger.Key(), job)
	if isRunning {
		return running.(*verifyJob)
	}
	db.records.Groups().Tasks.Start(verifyTimeout, func(ctx context.Context) {
		job.err = db.verifyLedger(kv.WithDeferral(ctx, sharedSync), &scope, ledger)
		if job.err != nil {
			// The next push waits for another attempt, and reports its error.
			store.View(ledger, func(t *totals) { *t.verified = verification{} })
		}
		db.verifying.Delete(ledger.Key())
		close(job.done)
	})
	return job
}
