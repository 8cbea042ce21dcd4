package bucket

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

const (
	// sampleSize limits the expected number of blobs in a spot check, so that their listing fits
	// into one response.
	sampleSize = 800
	// spotCheckTimeout limits a spot check. The backup itself reports a bucket that hangs.
	spotCheckTimeout = 2 * time.Second
)

// SpotCheck looks for objects that something else has deleted from the bucket. The backup notices
// them only when it next lists all objects, which can take a day. Each check covers the blobs whose
// digests have a random prefix. A SpotCheck is not safe for concurrent use.
type SpotCheck struct {
	listed  *inventory // what the backup believes the bucket to hold
	prefix  string     // the hexadecimal prefix of the last check
	missing int        // the number of blobs that the last check has missed
}

// Problems reports missing objects until they have returned, or until the backup has listed the
// bucket again. It reports nothing unless this process runs the backup.
func (c *SpotCheck) Problems(ctx context.Context, b *Backup) []problem.Problem {
	uploads := b.leading.Load()
	if uploads == nil {
		return nil
	}
	expected := c.sample(uploads)
	ctx, cancel := context.WithTimeout(ctx, spotCheckTimeout)
	defer cancel()
	if missing, err := b.countMissing(ctx, c.prefix, expected); err == nil {
		c.missing = missing
	}
	if c.missing == 0 {
		return nil
	}
	return []problem.Problem{backupAttention.New(fmt.Sprintf("Objects have disappeared from %s. Blobs that a sample lacks: %d.", b.bucket, c.missing),
		`Check that no lifecycle rule or script deletes objects. Then run "bucket sync", which uploads them again.`)}
}

// sample chooses the prefix of the next check, and returns the blobs that should have it.
func (c *SpotCheck) sample(u *uploader) map[digest.Digest]bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.inventory != c.listed {
		*c = SpotCheck{listed: u.inventory}
	}
	if c.listed == nil {
		return nil
	}
	if c.missing == 0 {
		c.prefix = ""
		for n := len(c.listed.blobs); n > sampleSize; n /= 16 {
			c.prefix += fmt.Sprintf("%x", rand.IntN(16))
		}
	}
	prefix := "sha256:" + c.prefix
	expected := make(map[digest.Digest]bool)
	for name := range c.listed.blobs {
		if d, err := db.UnpackDigest(name); err == nil && strings.HasPrefix(string(d), prefix) {
			expected[d] = true
		}
	}
	return expected
}

// countMissing returns how many of the expected blobs the registry has and the bucket lacks. It
// modifies expected.
func (b *Backup) countMissing(ctx context.Context, prefix string, expected map[digest.Digest]bool) (missing int, _ error) {
	if len(expected) == 0 {
		return 0, nil
	}
	err := b.bucket.BlobsWithPrefix(ctx, "sha256/"+prefix, func(d digest.Digest, _ s3.Object) error {
		delete(expected, d)
		return nil
	})
	if err != nil {
		return 0, err
	}
	for d := range expected {
		isNeeded, err := b.store.KnowsBlob(ctx, d) // A sweep or a purge deletes the others.
		if err != nil {
			return 0, err
		}
		if isNeeded {
			missing++
		}
	}
	return missing, nil
}
