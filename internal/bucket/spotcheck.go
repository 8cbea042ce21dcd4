package bucket

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

const (
	// sampleSize limits the expected number of blobs in a spot check, so that their listing fits
	// into one response.
	sampleSize = 800
	// sampledKeys is how many objects of the newest snapshot a spot check looks for.
	sampledKeys = 4
	// spotCheckTimeout limits a spot check. The backup itself reports a bucket that hangs.
	spotCheckTimeout = 2 * time.Second
)

// SpotCheck looks for objects that something else has deleted from the bucket. The backup notices
// them only when it next lists all objects, which can take a day. Each check covers the blobs whose
// digests have a random prefix, and some objects of the newest snapshot. A SpotCheck is not safe
// for concurrent use.
type SpotCheck struct {
	listed  *inventory // what the backup believes the bucket to hold
	prefix  string     // the hexadecimal prefix of the last check
	missing int        // the number of blobs that the last check has missed
	lost    string     // the key of a missing object of the newest snapshot, or ""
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
	if lost, err := b.findLost(ctx, uploads.snapshotKeys(), c.lost); err == nil {
		c.lost = lost
	}
	var detail string
	switch {
	case slices.Contains(uploads.snapshotKeys(), c.lost): // Objects of earlier snapshots can expire.
		detail = "The newest snapshot cannot be restored without " + c.lost
	case c.missing > 0:
		detail = fmt.Sprintf("Blobs that a sample lacks: %d.", c.missing)
	default:
		return nil
	}
	return []problem.Problem{backupAttention.New(fmt.Sprintf("Objects have disappeared from %s. %s", b.bucket, detail),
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
	expected := make(map[digest.Digest]bool)
	for key := range c.listed.blobs {
		if encoded := hex.EncodeToString(key.sum[:]); key.isSHA256 && strings.HasPrefix(encoded, c.prefix) {
			expected[digest.NewDigestFromEncoded(digest.SHA256, encoded)] = true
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

// snapshotKeys returns the keys of the newest snapshot and of its parts, or nil while the backup
// must list the bucket again.
func (u *uploader) snapshotKeys() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.snapshot)
}

// findLost looks for a sample of the keys, which includes suspect if they contain it. It returns a
// key that the bucket lacks, or "". It modifies keys.
func (b *Backup) findLost(ctx context.Context, keys []string, suspect string) (string, error) {
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	if slices.Contains(keys, suspect) {
		keys[0] = suspect
	}
	for _, key := range keys[:min(len(keys), sampledKeys)] {
		exists := false
		err := b.bucket.List(ctx, key, func(s3.Object) error { exists = true; return nil })
		if err != nil || !exists {
			return key, err
		}
	}
	return "", nil
}
