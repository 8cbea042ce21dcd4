package db

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// preloadManifests is the size of a scope from which PreloadLedgers opens its ledger.
	preloadManifests = 200
	// preloadPause is how long PreloadLedgers waits before it tries again.
	preloadPause = 5 * time.Second
)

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
