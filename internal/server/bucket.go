package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/blobcache"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// firstStatusTimeout limits how long a starting registry spends reading the status of the backup
// from its storage.
const firstStatusTimeout = 3 * time.Second

// attachBucket sets up reads of evicted blobs, which exist only in the bucket b, and a local disk
// cache for these blobs. It does nothing if b is nil, or if the registry has no data directory.
func (h *host) attachBucket(s *config.Settings, b *layout.Bucket, storage *backend.Storage) error {
	// A registry without a data directory uses external Elliptics groups, and never evicts blobs.
	if b == nil || s.Storage.Embedded == "" {
		return nil
	}
	_, limit := options.BucketLocal(s.Config)
	cache, err := blobcache.New(filepath.Join(s.Storage.Embedded, "bucket-cache"), limit)
	if err != nil {
		return fmt.Errorf("bucket.local: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	objects := evict.Attach(h.store, b, cache)
	var upkeep sync.WaitGroup
	upkeep.Go(func() { cache.YieldSpace(ctx, storage.Spare) })
	upkeep.Go(func() { objects.PruneCache(ctx) })
	h.closers = append(h.closers, cancel, upkeep.Wait, cache.Close)
	if limit > 0 && !options.ReadOnly(s.Config) {
		objects.RecordUse()
	}
	return nil
}

// unavailable returns a message for the client if err is worth retrying later, for example because
// the bucket is unavailable. It returns "" for all other errors.
func unavailable(err error) string {
	if errors.Is(err, images.ErrBucketUnavailable) {
		return `a layer is only in the bucket, which is unavailable; "bucket status" and the log say why`
	}
	if errors.Is(err, store.ErrEvicted) {
		return "a layer is only in the bucket, but this machine's configuration has no bucket section"
	}
	if errors.Is(err, delay.ErrDamaged) {
		return delay.ErrDamaged.Error()
	}
	return backend.Reason(err)
}

// newBackup sets up the backup to the bucket b, but does not start the backup.
//
// b is nil if no bucket is configured. That is an error on a single server that has already evicted
// layers, because it could not serve them without the bucket.
func (s *Server) newBackup(ctx context.Context, b *layout.Bucket) error {
	h, standalone := s.host, s.storage.Cluster == nil && s.storage.Node != nil
	if standalone && b == nil {
		// If the storage cannot be read, the status is empty, and neither check below applies. That
		// is harmless, because requests that need the storage then fail anyway.
		status, _ := bucket.ReadStatus(ctx, h.store)
		if status.Evicts {
			return fmt.Errorf(`some layers are only in the bucket; restore the configuration's bucket section, with the url %s and with bucket.local`, status.URL)
		}
		if status.State == bucket.StateDrill {
			h.drill = status.ReadOnly
		}
	}
	if b == nil {
		return nil
	}
	resident, _ := options.BucketLocal(s.config)
	h.backup = bucket.New(h.store, b, bucket.Options{
		Local: resident, Shortage: s.storage.Shortage, Free: s.storage.Free, MayEvict: s.storage.CheckEvictedRecords,
		History: options.BucketHistory(s.config), Tokens: h.tokens.Save, Exclusive: standalone, Member: s.storage.Cluster != nil, KeepInPlace: s.storage.Node == nil,
		Tasks: h.records.Tasks(), Logger: s.log,
	})
	if c := s.storage.Cluster; c != nil {
		c.ReportEviction(func() (bool, int64) { return resident > 0, h.backup.Status().EvictedBytes })
	}
	ctx, cancel := context.WithTimeout(ctx, firstStatusTimeout)
	defer cancel()
	_ = h.backup.Refresh(ctx) // An error is not lost: it appears in the backup's status.
	return nil
}

// suspended returns the reason why the backup currently forbids writes to the registry, or "" if it
// allows them. For example, a registry that was restored as a drill is read-only.
func (h *host) suspended() string {
	if h.backup == nil {
		return h.drill
	}
	return h.backup.Status().ReadOnly
}
