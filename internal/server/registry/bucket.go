package registry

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
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

const (
	// firstStatusTimeout limits how long a starting registry spends reading the status of the
	// backup from its storage, and how long it waits for a listing of the snapshots.
	firstStatusTimeout = 3 * time.Second
	// firstCompareTimeout limits how long a starting registry compares itself with the snapshots
	// that another copy has written.
	firstCompareTimeout = 45 * time.Second
)

// attachBucket sets up reads of evicted blobs, which exist only in the bucket b, and a local disk
// cache for these blobs. It does nothing if b is nil, or if the registry has no data directory.
func (h *Registry) attachBucket(s *config.Settings, b *layout.Bucket, storage *backend.Storage) error {
	// A registry without a data directory uses external Elliptics groups, and never evicts blobs.
	if b == nil || s.Storage.Embedded == "" {
		return nil
	}
	_, limit := options.BucketLocal(s.Config)
	cache, err := blobcache.New(filepath.Join(s.Storage.Embedded, "bucket-cache"), limit)
	if err != nil {
		return fmt.Errorf("bucket.local: %w", err)
	}
	cache.OwnsDirectory = storage.OwnsDirectory
	ctx, cancel := context.WithCancel(context.Background())
	objects := evict.Attach(h.Images, b, cache)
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
	for _, damaged := range []error{delay.ErrDamaged, accounts.ErrDamaged, exceptions.ErrDamaged} {
		if errors.Is(err, damaged) {
			return damaged.Error()
		}
	}
	return backend.Reason(err)
}

// newBackup sets up the backup to the bucket b, but does not start the backup.
//
// b is nil if no bucket is configured.
func (h *Registry) newBackup(ctx context.Context, b *layout.Bucket) error {
	standalone := h.Storage.Cluster == nil && h.Storage.Node != nil
	if b == nil {
		return h.checkWithoutBucket(ctx, standalone)
	}
	resident, _ := options.BucketLocal(h.Settings.Config)
	single := h.Storage.Single()
	h.Backup = bucket.New(h.Images, b, bucket.Options{
		Local: resident, Shortage: h.Storage.Shortage, Free: h.Storage.Free,
		History: options.BucketHistory(h.Settings.Config), Tokens: h.Tokens.Save, Exclusive: standalone, Member: h.Storage.Cluster != nil, KeepInPlace: h.Storage.Node == nil,
		HasPeers: h.hasPeers, Server: !options.ReadOnly(h.Settings.Config), Tasks: h.Records.Tasks(), Logger: h.log,
		Writes: single.Writes, SetVolatile: single.SetVolatile, HistoryIsDefault: h.Settings.Config.Bucket.History == 0,
		Marker: exposure.Stored{Settings: h.Settings, Records: h.Storage.Store()}.ReadServed, Settings: h.savedSettings.Load, WithholdImages: h.Images.WithholdImages,
	})
	h.Tokens.Withhold(h.Backup.Withholds)
	if users := h.Logins.Users; users != nil {
		users.Accounts.Withhold(h.Backup.Withholds)
	}
	if c := h.Storage.Cluster; c != nil {
		c.ReportEviction(func() (bool, int64) { return resident > 0, h.Backup.Status().EvictedBytes })
	}
	refresh := func() error {
		ctx, cancel := context.WithTimeout(ctx, firstStatusTimeout)
		defer cancel()
		return h.Backup.Refresh(ctx)
	}
	// If another process runs the backup, the registry as a whole is not starting. No error is lost
	// here: the backup repeats both steps, and shows a failure in its status.
	if refresh() == nil && (standalone || !h.Backup.Status().Running) {
		checking, cancel := context.WithTimeout(ctx, firstCompareTimeout)
		defer cancel()
		_ = h.Backup.CheckStart(checking, firstStatusTimeout)
		_ = refresh()
	}
	return nil
}

// saveSettings gives the backup the settings for its next snapshots. A server without any
// configuration keeps those that the backup has, because their file may be lost.
func (h *Registry) saveSettings(s *config.Settings) {
	text, err := s.SavedYAML()
	if err != nil {
		h.log.Warn("cannot add the current rules to the backup", "error", err)
		return
	}
	if s.File != "" || text != "" {
		h.savedSettings.Store(&layout.Settings{YAML: text, Needs: s.SectionsOfPolicy(), Setup: s.Config.SetupValue()})
	}
}

// hasPeers reports whether this server is known to belong to a cluster of several machines.
func (h *Registry) hasPeers() bool {
	if h.Storage.Cluster == nil {
		return false
	}
	status := h.Storage.Cluster.Watched()
	return status != nil && len(status.Machines) > 1
}

// checkWithoutBucket fails if a registry without a bucket cannot serve its storage: a restore into
// the storage has not finished, or a single server has evicted layers.
func (h *Registry) checkWithoutBucket(ctx context.Context, standalone bool) error {
	read := func(ctx context.Context) error { return h.marks.read(ctx, h.Images) }
	if h.Storage.Node == nil {
		h.marks.retry = ready.NewCompatibilityCheck(read)
		read = h.marks.retry.Run
	} else if !standalone {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ready.TolerateStale(ctx, &h.Settings.Storage), firstStatusTimeout)
		defer cancel()
	}
	// Any other error is harmless, because requests that need the storage then fail anyway.
	if err := read(ctx); errors.Is(err, bucket.ErrUnfinished) {
		return err
	}
	if status := h.marks.status.Load(); standalone && status != nil && status.Evicts {
		return fmt.Errorf(`some layers are only in the bucket; restore the configuration's bucket section, with the url %s and with bucket.local`, status.URL)
	}
	return nil
}
