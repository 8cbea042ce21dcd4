package mirrorcache

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// maxLackTime is how long eviction may take to restore the free space of a disk.
const maxLackTime = 5 * time.Minute

// Disk is a measurement of the space below a cache. All fields are in bytes.
type Disk struct {
	// Lacks is how much should be freed now, to leave space for other writes.
	Lacks int64
	// Spare is how much can be written before Lacks becomes positive, if the garbage is compacted.
	// It can be negative, and is math.MaxInt64 if the disk cannot be measured.
	Spare int64
	// Free is how much the fullest disk of all replicas can still hold, or math.MaxInt64 if that is
	// unknown.
	Free int64
}

// diskState is what a Cache knows about the disk and about the downloads that are filling it.
type diskState struct {
	wake chan struct{} // signals that unplanned has grown

	mu           sync.Mutex
	lackingSince time.Time       // zero if the last measurement has found no lack
	admitted     map[string]Part // the blobs that are being stored, by their names in db.MirroredList
	unplanned    int64           // the bytes that were admitted since the last call of newDemand
}

// measureDisk measures the disk, and records whether it lacks space.
func (c *Cache) measureDisk() Disk {
	disk := Disk{Spare: math.MaxInt64, Free: math.MaxInt64}
	if c.limits.Disk != nil {
		disk = c.limits.Disk()
	}
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	if disk.Lacks <= 0 {
		c.disk.lackingSince = time.Time{}
	} else if c.disk.lackingSince.IsZero() {
		c.disk.lackingSince = time.Now()
	}
	return disk
}

// lackingSince returns when the disk has begun to lack space, or the zero time.
func (c *Cache) lackingSince() time.Time {
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	return c.disk.lackingSince
}

// managesDisk implements Stats.ManagesDisk.
func (c *Cache) managesDisk() bool {
	since := c.lackingSince()
	hasFailed := !since.IsZero() && time.Since(since) >= maxLackTime
	return c.limits.IsOnlyWriter && !hasFailed
}

// checkDisk fails with ErrNoSpace if the disk lacks space already, if a blob exceeds the disk's
// free space plus half of the cache, or if it needs an eviction that is not possible yet.
func (c *Cache) checkDisk(ctx context.Context, p Part) error {
	lackedSpace := !c.lackingSince().IsZero()
	if lackedSpace && c.measureDisk().Lacks > 0 { // Space may have been freed since.
		return fmt.Errorf("%w: the disk is nearly full", ErrNoSpace)
	}
	if p.Manifest || c.limits.Disk == nil {
		return nil
	}
	free := c.limits.Disk().Free
	if p.missing() <= free {
		return nil
	}
	cached, err := c.size(ctx)
	if err != nil {
		return err
	}
	room := free + cached/2
	if p.missing() <= room {
		return c.checkEvictable(ctx)
	}
	limit := "the disk's free space plus half of the cache is " + humanize.IBytes(uint64(room))
	c.noteOversized(p, limit, "Enlarge the disk, or remove unrelated files from it.")
	return fmt.Errorf("%w: it has %d bytes, and %s", ErrNoSpace, p.Size, limit)
}

// checkEvictable fails with ErrNoSpace if all images were just pulled. A download that needs their
// space would only fill the disk.
func (c *Cache) checkEvictable(ctx context.Context) error {
	list, err := c.records.List(ctx, db.MirroredList)
	if err != nil {
		return err
	}
	now := c.store.Now()
	for e := range list.All() {
		item, _, ok := db.ParseItem(e.Name)
		if ok && item.Kind == db.ItemManifest && now.Sub(e.Timestamp.Time()) >= beingPulled {
			return nil
		}
	}
	return fmt.Errorf("%w: the disk is filled with images that are being pulled", ErrNoSpace)
}

// admit counts the missing bytes of a blob as used space, until dismiss is called.
func (c *Cache) admit(p Part) {
	item := p.item()
	missing := p.missing()
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	c.disk.admitted[item.Entry()] = p
	c.disk.unplanned += missing
	loop.Wake(c.disk.wake)
}

func (c *Cache) dismiss(p Part) {
	item := p.item()
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	delete(c.disk.admitted, item.Entry())
}

// demand returns how many bytes the disk would lack once the admitted blobs are stored.
func (c *Cache) demand() int64 {
	disk := c.measureDisk()
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	var missing int64
	for _, p := range c.disk.admitted {
		missing += p.missing()
	}
	if missing == 0 {
		return max(disk.Lacks, 0)
	}
	return max(disk.Lacks, missing-disk.Spare, 0)
}

// newDemand is like demand, but is limited to the blobs that were admitted since its last call. It
// can therefore be met at once, even if the disk does not show the last eviction yet.
func (c *Cache) newDemand() int64 {
	c.disk.mu.Lock()
	unplanned := c.disk.unplanned
	c.disk.unplanned = 0
	c.disk.mu.Unlock()
	return min(unplanned, c.demand())
}

// free evicts images until it has freed the given number of bytes on the disk.
func (c *Cache) free(ctx context.Context, bytes int64) error {
	return c.withLock(ctx, func() error {
		resumed := c.candidates
		freed, err := c.evict(ctx, eviction{bytes: bytes, cut: true, by: "(disk full)", queue: resumed})
		if err != nil {
			return err
		}
		if freed < bytes && len(resumed) > 0 {
			_, err = c.evict(ctx, eviction{bytes: bytes - freed, cut: true, by: "(disk full)"})
		}
		return err
	})
}
