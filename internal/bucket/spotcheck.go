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
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

const (
	// sampleSize limits the expected number of blobs in a spot check, so that their listing fits
	// into one response.
	sampleSize = 800
	// sampledKeys is how many objects of the newest snapshot a spot check looks for.
	sampledKeys = 4
	// recordedBlobs limits state.Repairs.Sample.
	recordedBlobs = 16
	// spotCheckTimeout limits a spot check. The backup itself reports a bucket that hangs.
	spotCheckTimeout = 2 * time.Second
)

// SpotCheck looks for objects that something else has deleted from the bucket, among the blobs
// whose digests have a random prefix, and some objects of the newest snapshot. It does nothing
// unless this process runs the backup. Problems reports what it has found, until the refill ends.
// If nothing is missing, SpotCheck looks for a blob that the bucket refuses to return.
func (b *Backup) SpotCheck(ctx context.Context) []problem.Problem {
	uploads := b.leading.Load()
	if uploads == nil {
		return nil
	}
	prefix := ""
	for n := b.Status().Blobs; n > sampleSize; n /= 16 {
		prefix += fmt.Sprintf("%x", rand.IntN(16))
	}
	ctx, cancel := context.WithTimeout(ctx, spotCheckTimeout)
	defer cancel()
	if missing, _ := b.checkObjects(ctx, uploads, prefix); missing != "" {
		return []problem.Problem{missingObjectsProblem(b.bucket.String(), missing)}
	}
	return b.refusalProblems(ctx, uploads, prefix)
}

// checkAllBlobs is like SpotCheck for all prefixes. Without it, the next inventory would replace
// missing blobs without telling anybody.
func (l *leader) checkAllBlobs(ctx context.Context) {
	for _, digit := range "0123456789abcdef" {
		if missing, err := l.checkObjects(ctx, l.uploads, string(digit)); missing != "" || err != nil {
			return // The rounds report a failing bucket.
		}
	}
}

// checkObjects records missing objects for a refill, and returns their description, or "".
func (b *Backup) checkObjects(ctx context.Context, u *uploader, prefix string) (missing string, _ error) {
	// Read the state first, so that a sync that finishes during the check counts as the refill.
	saved, err := state.Load(ctx, b.store)
	if err != nil {
		return "", err
	}
	repairs, err := state.RepairsRecord.Load(ctx, b.store)
	known := repairs.Value.StillMissing(&saved.Value)
	if err != nil {
		return known, err
	}
	if known != "" {
		return known, nil
	}
	missing, blobs, err := b.findMissing(ctx, u, prefix)
	if err != nil {
		return "", err
	}
	if missing == "" {
		return "", nil
	}
	repairs.Value.Missing = missing
	repairs.Value.Sample = blobs[:min(len(blobs), recordedBlobs)]
	repairs.Value.Request = saved.Value.Synced.Request + 1
	return missing, repairs.Save(ctx)
}

func (b *Backup) findMissing(ctx context.Context, u *uploader, prefix string) (description string, blobs []digest.Digest, _ error) {
	lost, err := b.findLost(ctx, u.snapshotKeys())
	if err != nil {
		return "", nil, err
	}
	if slices.Contains(u.snapshotKeys(), lost) { // Objects of earlier snapshots can expire.
		return "the newest snapshot needs " + lost, nil, nil
	}
	blobs, err = b.missingBlobs(ctx, prefix, u.blobsWithPrefix(prefix))
	if err != nil {
		return "", nil, err
	}
	if len(blobs) == 0 {
		return "", nil, nil
	}
	return fmt.Sprintf("a sample lacks %d of its blobs", len(blobs)), blobs, nil
}

// blobsWithPrefix returns the inventory's blobs whose digests have a hexadecimal prefix.
func (u *uploader) blobsWithPrefix(prefix string) map[digest.Digest]bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.inventory == nil {
		return nil
	}
	blobs := make(map[digest.Digest]bool)
	for key := range u.inventory.blobs.all {
		if encoded := hex.EncodeToString(key.sum[:]); key.isSHA256() && strings.HasPrefix(encoded, prefix) {
			blobs[digest.NewDigestFromEncoded(digest.SHA256, encoded)] = true
		}
	}
	return blobs
}

// missingBlobs returns those of the expected blobs that the registry has and the bucket lacks. It
// modifies expected.
func (b *Backup) missingBlobs(ctx context.Context, prefix string, expected map[digest.Digest]bool) (missing []digest.Digest, _ error) {
	if len(expected) == 0 {
		return nil, nil
	}
	err := b.bucket.BlobsWithPrefix(ctx, "sha256/"+prefix, func(d digest.Digest, _ s3.Object) error {
		delete(expected, d)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for d := range expected {
		isNeeded, err := b.store.KnowsBlob(ctx, d) // A sweep or a purge deletes the others.
		if err != nil {
			return nil, err
		}
		if isNeeded {
			missing = append(missing, d)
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

// findLost looks for a sample of the keys. It returns a key that the bucket lacks, or "". It
// modifies keys.
func (b *Backup) findLost(ctx context.Context, keys []string) (string, error) {
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	for _, key := range keys[:min(len(keys), sampledKeys)] {
		exists := false
		err := b.bucket.List(ctx, key, func(s3.Object) error { exists = true; return nil })
		if err != nil {
			return key, err
		}
		if !exists {
			return key, nil
		}
	}
	return "", nil
}
