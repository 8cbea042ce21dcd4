package bucket

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	// sampleSize is the number of random objects of which a spot check tests the oldest. Lifecycle
	// rules delete the oldest objects first.
	sampleSize = 64
	// spotCheckTimeout limits a spot check. The backup itself reports a bucket that does not answer.
	spotCheckTimeout = 2 * time.Second
)

// SpotCheck looks for objects that something else has deleted from the bucket. The backup notices
// them only when it next lists all objects, which can take a day. A SpotCheck is not safe for
// concurrent use.
type SpotCheck struct {
	// These describe the last missing object: its blob, and the inventory that lists it.
	missing digest.Digest
	listed  *inventory
}

// Problems sends up to one request, and reports a missing object until it has returned, or until
// the backup has listed the bucket again. It reports nothing unless this process runs the backup.
func (c *SpotCheck) Problems(ctx context.Context, b *Backup) []problem.Problem {
	uploads := b.leading.Load()
	if uploads == nil {
		return nil
	}
	listed, candidates := uploads.sample()
	if listed != c.listed {
		*c = SpotCheck{listed: listed}
	}
	if c.missing != "" {
		candidates = []digest.Digest{c.missing}
	}
	ctx, cancel := context.WithTimeout(ctx, spotCheckTimeout)
	defer cancel()
	if missing, err := b.checkFirstNeeded(ctx, candidates); err == nil {
		c.missing = missing
	}
	if c.missing == "" {
		return nil
	}
	return []problem.Problem{backupAttention.New("Objects have disappeared from "+b.bucket.String()+", such as that of the blob "+string(c.missing)+".",
		`Check that no lifecycle rule or script deletes objects. Then run "bucket sync", which uploads them again.`)}
}

// checkFirstNeeded tests the first of the blobs that the registry still has. It returns that blob
// if the bucket lacks it, and otherwise "".
func (b *Backup) checkFirstNeeded(ctx context.Context, blobs []digest.Digest) (missing digest.Digest, _ error) {
	for _, d := range blobs {
		isNeeded, err := b.store.KnowsBlob(ctx, d)
		if err != nil {
			return "", err
		}
		if !isNeeded {
			continue
		}
		objects, err := b.bucket.ObjectsOf(ctx, d)
		if err != nil || len(objects) > 0 {
			return "", err
		}
		return d, nil
	}
	return "", nil
}

// sample returns the current inventory, and some of its blobs in the order of their uploads.
func (u *uploader) sample() (*inventory, []digest.Digest) {
	u.mu.Lock()
	defer u.mu.Unlock()
	inv := u.inventory
	if inv == nil {
		return nil, nil
	}
	var blobs []digest.Digest
	for name := range inv.blobs { // The iteration begins at a random entry.
		if d, err := db.UnpackDigest(name); err == nil {
			blobs = append(blobs, d)
		}
		if len(blobs) == sampleSize {
			break
		}
	}
	uploaded := func(d digest.Digest) int64 { return inv.blobs[db.PackDigest(d)].uploaded }
	slices.SortFunc(blobs, func(a, b digest.Digest) int { return cmp.Compare(uploaded(a), uploaded(b)) })
	return inv, blobs
}
