package bucket

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// checkInterval is how often the leader compares its catalog with the registry, and its inventory
// with the bucket.
const checkInterval = 24 * time.Hour

// scan updates the catalog. Once a day, it also begins to read the whole registry again.
func (p *publisher) scan(ctx context.Context, now time.Time) error {
	if !p.contents.IsRereading() && now.Sub(p.readingBegan).Abs() >= checkInterval {
		p.readingBegan = now
		p.uploads.beginReading()
		p.contents.Reread()
	}
	if err := p.contents.Scan(ctx); err != nil {
		return err
	}
	if !p.contents.IsRereading() {
		p.uploads.finishReading()
	}
	return nil
}

func (u *uploader) beginReading() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.inventory.reading++
}

// finishReading releases the blobs that no scan has needed since beginReading.
func (u *uploader) finishReading() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.inventory.finishedReading == u.inventory.reading {
		return
	}
	u.inventory.finishedReading = u.inventory.reading
	maps.DeleteFunc(u.named, func(name string, _ uint64) bool {
		d, _ := db.UnpackDigest(name) // The method need has packed it.
		return !u.mayRelyOn(d)
	})
}

// mayRelyOn is true for each blob of the catalog that has an object or waits for one, and for those
// that have left the catalog recently. The caller holds u.mu.
func (u *uploader) mayRelyOn(d digest.Digest) bool {
	return u.isPending(d) || u.inventory.object(d).needed >= u.inventory.finishedReading
}

// condemnation describes the list that a sweep writes to the bucket.
type condemnation struct {
	key       string
	earlier   layout.Sweeps // the lists that this one replaces
	condemned map[string]bool
}

// applyOwnSweep removes the objects that this process's sweep has condemned from the inventory. It
// reports whether the inventory now accounts for all listed sweeps, and the new snapshot, which has
// the given parts, relies on no condemned object. If not, the inventory must be discarded.
func (p *publisher) applyOwnSweep(listed layout.Sweeps, parts []layout.Part) bool {
	own := p.ownSweep.Swap(nil)
	// A list omits the objects that are already deleted, so no list in between may be missed.
	if own == nil || !slices.Equal(own.earlier, p.inventory.sweeps) {
		return false
	}
	others := slices.DeleteFunc(slices.Clone(listed), func(o s3.Object) bool { return o.Key == own.key })
	losesPart := slices.ContainsFunc(parts, func(part layout.Part) bool { return own.condemned[part.Key] })
	return p.inventory.knows(others) && !losesPart && p.uploads.removeCondemned(own.condemned)
}

// removeCondemned removes objects from the inventory. It returns false if one may be needed.
func (u *uploader) removeCondemned(condemned map[string]bool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	inv := u.inventory
	for key := range condemned {
		d := layout.BlobDigest(key)
		if d == "" || inv.condemned[key] {
			continue
		}
		if u.mayRelyOn(d) {
			return false
		}
		inv.remove(d)
	}
	// The keys that the new list omits are deleted, but a running upload may have listed them.
	maps.DeleteFunc(inv.condemned, func(key string, _ bool) bool { return !u.isPending(layout.BlobDigest(key)) })
	maps.Copy(inv.condemned, condemned)
	return true
}

// isOlderThan reports whether there is an inventory that no listing has confirmed for that long.
func (u *uploader) isOlderThan(age time.Duration, now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.inventory != nil && now.Sub(u.inventory.listed).Abs() > age
}

func (l *leader) isCheckDue() bool { return l.uploads.isOlderThan(checkInterval, l.opt.Now()) }

// checkInventory lists the bucket while the rounds continue. If anything is missing or truncated,
// the next round discards the inventory, and so uploads those objects again.
func (l *leader) checkInventory(ctx context.Context) error {
	u := l.uploads
	u.mu.Lock()
	inv, parts := u.inventory, u.parts
	u.mu.Unlock()
	if inv == nil {
		return nil
	}
	listed := l.opt.Now()
	isIntact, err := l.hasMetadata(ctx, parts)
	if isIntact && err == nil {
		isIntact, err = u.relistBlobs(ctx, inv)
	}
	if err != nil {
		return err
	}
	if !isIntact {
		l.checkAllBlobs(ctx)
		listed = time.Time{}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	inv.listed = listed
	return nil
}

// hasMetadata reports whether the bucket has the backup's ID and the given parts.
func (b *Backup) hasMetadata(ctx context.Context, parts []layout.Part) (bool, error) {
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return false, err
	}
	id, err := b.bucket.ID(ctx)
	if err != nil {
		return false, err
	}
	if id != saved.Value.ID {
		return false, nil
	}
	sizes := make(map[string]int64)
	err = b.bucket.PartObjects(ctx, func(o s3.Object) { sizes[o.Key] = o.Size })
	return !slices.ContainsFunc(parts, func(p layout.Part) bool { return sizes[p.Key] != p.Size }), err
}

// relistBlobs reports whether the bucket has all blobs of inv, and adds those that have reappeared.
func (u *uploader) relistBlobs(ctx context.Context, inv *inventory) (isIntact bool, err error) {
	u.mu.Lock()
	inv.listing++
	u.mu.Unlock()
	isIntact = true
	err = u.bucket.Blobs(ctx, func(d digest.Digest, o s3.Object) error {
		u.mu.Lock()
		defer u.mu.Unlock()
		switch known, ok := inv.blobs.get(keyOf(d)); {
		case inv.condemned[o.Key]:
		case !ok, o.Size == known.size:
			inv.set(d, o.Size, o.Modified)
		case o.Modified.UnixMilli() >= known.uploaded: // A restore would prefer this object.
			isIntact = false
		}
		return nil
	})
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, o := range inv.blobs.all {
		isIntact = isIntact && o.seen == inv.listing
	}
	return isIntact, err
}
