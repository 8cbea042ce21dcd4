package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Purge is a request to delete blobs from the bucket, even if snapshots still need them.
type Purge struct {
	// Digest identifies either a single blob, or a manifest in Repository. The manifest, its
	// platforms, and their attachments are looked up in the snapshots, so the registry need not
	// have them any more.
	Repository string
	Digest     digest.Digest
	// Blocks and Content replace Repository and Digest for the purge of a block, which applies to
	// every repository of the snapshots, and keeps the blobs of their other images.
	Blocks  []denylist.Entry
	Content []digest.Digest // see gc.PurgedBlock
	// Kept lists the platforms and attachments that the registry's purge has kept.
	Kept []digest.Digest
	// Gone lists more blobs to delete: those that the registry has just purged from its own storage
	// or, in a dry run, would purge.
	Gone   []digest.Digest
	DryRun bool
}

// Purged is the result of a Purge.
type Purged struct {
	// Blobs lists the blobs that were deleted from the bucket.
	Blobs []digest.Digest `json:"blobs"`
	// Kept lists the blobs that stay, because the registry still has them or, for a block, because
	// another image in the snapshots needs them.
	Kept []digest.Digest `json:"kept"`
	// Snapshots lists the snapshots that need a deleted blob, and so can no longer be restored in
	// full.
	Snapshots []layout.Name `json:"snapshots"`
	// Versioned is true if the bucket has S3 versioning enabled, and a deleted blob still exists as
	// a noncurrent version, even if an earlier purge has deleted it.
	Versioned bool `json:"versioned,omitempty"`
}

// ErrVersionsUnknown means that Purge has finished its deletions, but cannot list the versions.
var ErrVersionsUnknown = errors.New("the bucket may keep versions of the deleted blobs")

// Purge deletes the objects of the selected blobs, unless the registry still has those blobs. The
// text of a manifest stays in the snapshots until they expire.
func (b *Backup) Purge(ctx context.Context, request Purge) (done Purged, err error) {
	done = Purged{Blobs: []digest.Digest{}, Kept: []digest.Digest{}, Snapshots: []layout.Name{}}
	_, h, err := b.ownHistory(ctx)
	if err != nil {
		return done, err
	}
	selected, err := b.selectBlobs(ctx, h, request)
	if err != nil {
		return done, err
	}
	var keys []string
	var absent []digest.Digest
	for _, d := range selected.blobs {
		objects, err := b.bucket.ObjectsOf(ctx, d)
		if err != nil {
			return done, err
		}
		if len(objects) == 0 {
			absent = append(absent, d)
			continue
		}
		if selected.isNeeded[d] {
			done.Kept = append(done.Kept, d)
			continue
		}
		switch kept, err := b.store.KnowsBlob(ctx, d); {
		case err != nil:
			return done, err
		case kept && (!request.DryRun || !slices.Contains(request.Gone, d)):
			done.Kept = append(done.Kept, d)
		default:
			done.Blobs = append(done.Blobs, d)
			for _, o := range objects {
				keys = append(keys, o.Key)
			}
		}
	}
	if len(keys) == 0 {
		done.Versioned, err = b.hasVersions(ctx, absent)
		return done, err
	}
	done.Snapshots, err = b.snapshotsWith(ctx, h, func(m *layout.Manifest) bool {
		return slices.ContainsFunc(m.Blobs, func(d digest.Digest) bool { return slices.Contains(done.Blobs, d) })
	})
	if err != nil {
		return done, err
	}
	if request.DryRun {
		return done, nil
	}
	if err := b.destroy(ctx, keys); err != nil {
		return done, err
	}
	done.Versioned = s3.KeepsVersions(b.bucket.Client)
	if !done.Versioned {
		done.Versioned, err = b.hasVersions(ctx, slices.Concat(done.Blobs, absent))
	}
	return done, err
}

// selection holds the blobs that a Purge concerns.
type selection struct {
	blobs    []digest.Digest
	isNeeded map[digest.Digest]bool // those that stay for another image in the snapshots
}

// selectBlobs returns the blobs that a request names, or that its manifests have in any snapshot.
func (b *Backup) selectBlobs(ctx context.Context, h *layout.History, request Purge) (selection, error) {
	if request.Digest == "" {
		return b.selectBlocked(ctx, h, request)
	}
	image, err := b.findImage(ctx, h, request)
	blobs := []digest.Digest{request.Digest}
	for _, m := range image {
		blobs = append(blobs, m.Blobs...)
	}
	return selection{blobs: union(blobs, request.Gone)}, err
}

// hasVersions reports whether the bucket has a version of a blob that the registry lacks.
func (b *Backup) hasVersions(ctx context.Context, blobs []digest.Digest) (bool, error) {
	for _, d := range blobs {
		found, err := b.bucket.HasVersionsOf(ctx, d)
		if err != nil {
			return false, fmt.Errorf("%w: %w", ErrVersionsUnknown, err)
		}
		if !found {
			continue
		}
		kept, err := b.store.KnowsBlob(ctx, d)
		if err != nil {
			return false, err
		}
		if !kept {
			return true, nil
		}
	}
	return false, nil
}

// destroy deletes the objects of blobs. It first condemns them, so that no later snapshot relies on
// these objects if the same content is pushed again.
func (b *Backup) destroy(ctx context.Context, keys []string) error {
	sweeps, err := b.bucket.Sweeps(ctx)
	if err != nil {
		return err
	}
	if err := b.bucket.Condemn(ctx, sweeps, keys); err != nil {
		return err
	}
	// Request a sync, which compares the registry with a new listing of the bucket. If a client has
	// just pushed the same content again, the backup may already rely on one of the objects that
	// were marked for deletion above. The sync detects this, and uploads the content again.
	if _, err := state.RequestSync(ctx, b.store); err != nil {
		return err
	}
	// Check once more that the registry does not have the blob. The same content may have been
	// pushed again, and evicted from the disk, just before the object was marked for deletion. The
	// object would then be the only copy.
	for _, key := range keys {
		kept, err := b.store.KnowsBlob(ctx, layout.BlobDigest(key))
		if err == nil && !kept {
			err = b.bucket.Delete(ctx, key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// snapshotsWith returns the snapshots that have a matching manifest. It calls match serially.
func (b *Backup) snapshotsWith(ctx context.Context, h *layout.History, match func(*layout.Manifest) bool) ([]layout.Name, error) {
	var mu sync.Mutex
	matching := make(map[string]bool)
	parts, err := b.bucket.EachLine(ctx, h.Entries, make(map[string]bool), func(part string, l *layout.Line) {
		mu.Lock()
		defer mu.Unlock()
		if l.Manifest != nil && match(l.Manifest) {
			matching[part] = true
		}
	})
	maps.DeleteFunc(parts, func(_ layout.Name, parts []layout.Part) bool {
		return !slices.ContainsFunc(parts, func(p layout.Part) bool { return matching[p.Key] })
	})
	names := []layout.Name{}
	for _, e := range h.Entries {
		if parts[e.Name] != nil {
			names = append(names, e.Name)
		}
	}
	return names, err
}
