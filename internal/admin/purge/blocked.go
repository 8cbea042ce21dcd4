package purge

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Blocked is a request to purge what a block covers. Its other fields are those of gc.BlockPurge.
type Blocked struct {
	Plan           *blockadmin.PurgePlan
	IncludeRunning bool
	DryRun         bool
	Erased         func(db.Object)
}

// BlockedResult describes what RunBlocked has removed or, in a dry run, would remove.
type BlockedResult struct {
	Registry gc.PurgedBlock
	Bucket   *bucket.Purged // nil unless the purge has reached the bucket
}

// RunBlocked is like Run, for what a block covers.
func RunBlocked(ctx context.Context, store *images.Store, request Blocked, opt Options) (done BlockedResult, err error) {
	if err := checkBucket(ctx, opt); err != nil {
		return done, err
	}
	block := request.Plan.Block
	if !request.DryRun {
		// Only their images lead to the recompressed layers, so the block must have them first.
		if err := store.RestoreBlock(kv.Reclaim(ctx), block); err != nil {
			return done, err
		}
	}
	inRegistry := gc.BlockPurge{Block: block.Named(), Layers: block.Layers(), IncludeRunning: request.IncludeRunning, DryRun: request.DryRun, Erased: request.Erased}
	for _, image := range request.Plan.Images {
		inRegistry.Manifests = append(inRegistry.Manifests, db.Object{Repository: image.Repository, Digest: image.Digest})
	}
	done.Registry, err = gc.New(store, gc.Options{}).PurgeBlock(ctx, inRegistry)
	hasRun := len(done.Registry.Obstacles) == 0 && (err == nil || errors.Is(err, gc.ErrPushInProgress))
	if opt.Backup == nil || !hasRun {
		return done, err
	}
	blocks := []denylist.Entry{block}
	if descendants := request.Plan.Descendants; descendants != nil {
		blocks = append(blocks, *descendants)
	}
	purged, bucketErr := fromBucket(ctx, opt, bucket.Purge{Blocks: blocks, Content: done.Registry.Content, Gone: done.Registry.Gone, DryRun: request.DryRun})
	done.Bucket = &purged
	return done, errors.Join(err, bucketErr)
}
