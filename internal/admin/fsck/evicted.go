package fsck

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ErrNoBucket is the error of Options.Bucket if no bucket is configured.
var ErrNoBucket = errors.New("this command has no bucket; give it a --config with the registry's bucket section, or set REGISTRY_BUCKET_URL")

// Bucket gives access to the S3 bucket that holds the backup and the evicted blobs. The type
// evict.Inspector implements the interface and documents its methods.
type Bucket interface {
	images.Bucket
	Layout() *layout.Bucket
	List(ctx context.Context) (has func(d digest.Digest, size int64) bool, err error)
	Quarantine(ctx context.Context, d digest.Digest, rec *format.Record, loss error) (bool, error)
	EachBlob(ctx context.Context, f func(digest.Digest) error) error
	Heal(ctx context.Context, d digest.Digest, damaged *format.Record) error
}

// Evicted counts the evicted blobs and the outcomes of their checks.
type Evicted struct {
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
	// Each of the blobs is counted in exactly one of the following fields, according to the outcome
	// of its check.
	Verified  int `json:"verified"` // the blob was downloaded, and matches its digest
	Listed    int `json:"listed"`   // the bucket lists the blob with the right size; the blob was not read
	Lost      int `json:"lost"`
	Unchecked int `json:"unchecked"`
	// Error is the reason why Fsck could not use the bucket.
	Error string `json:"error,omitempty"`
}

// evictedCheck is the step that checks the evicted blobs. In a run of Scrub, the step counts these
// blobs without checking them.
type evictedCheck struct {
	*run
	bucket Bucket
	// run.mu guards these fields.
	failure error
	// This function reports whether the bucket's listing contains a blob with the given digest and
	// size. It is nil before the bucket is listed, and after a request to the bucket has failed.
	has func(d digest.Digest, size int64) bool
}

func (r *run) evictedStep() step {
	c := &evictedCheck{run: r}
	// The step is skipped if the earlier steps have seen no evicted blob. A resumed run never skips
	// it, because the run does not know what those steps saw before the interruption.
	resumed := r.state.Step != ""
	s := step{
		name: "evicted blobs", unit: "records", skip: func() bool { return !resumed && !r.checker.SawEvicted() },
		before: c.list, checkRecord: c.checkRecord, reads: []format.RecordKind{format.RecordUnlisted},
		weight: countOne, total: func(r *run) int64 { return int64(r.census.Records) },
	}
	if r.opt.Download {
		s.reads, s.readsContent = nil, true
	}
	return s
}

// list fetches the list of objects in the bucket. If that fails, the run continues, but the evicted
// blobs stay unchecked.
func (c *evictedCheck) list(ctx context.Context) (err error) {
	if c.registry == nil || c.opt.Bucket == nil {
		return nil
	}
	if c.bucket, err = c.opt.Bucket(c.registry); err == nil {
		c.has, err = c.bucket.List(ctx)
	}
	if err != nil {
		c.fail(err)
	}
	return ctx.Err()
}

// fail records that a request to the bucket has failed. The step then sends no more requests to the
// bucket, because each of them might wait for a timeout.
func (c *evictedCheck) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.has, c.failure = nil, err
}

func (c *evictedCheck) checkRecord(ctx context.Context, s *check.Copies) (findings []check.Finding, err error) {
	if s.Kind() != format.RecordUnlisted {
		return nil, nil
	}
	name, rec, err := c.checker.ReadNewest(ctx, s)
	if errors.Is(err, format.ErrDamaged) {
		return nil, nil // An earlier step has already reported the damaged record.
	}
	if err != nil {
		return nil, err
	}
	if !db.Visible(rec) || rec.Evicted == nil {
		return nil, nil
	}
	d, counts := digest.Digest(strings.TrimPrefix(name, db.BlobKey(""))), &c.result.Evicted
	c.mu.Lock()
	has, outcome := c.has, &counts.Unchecked
	c.mu.Unlock()
	switch {
	case has == nil:
	case has(d, rec.Size()) && !c.opt.Download:
		outcome = &counts.Listed
	default:
		// Download the blob, because Options.Download is set or because the bucket's listing lacks
		// the blob. Its absence from the listing does not prove a loss, since the blob may have
		// been uploaded after the bucket was listed.
		switch err := c.download(ctx, d, rec); {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err == nil:
			outcome = &counts.Verified
		case errors.Is(err, images.ErrBlobUnknown):
			outcome, findings = &counts.Lost, []check.Finding{c.lost(ctx, d, rec, err)}
		default:
			c.fail(err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	counts.Blobs = counts.Blobs + 1
	counts.Bytes = counts.Bytes + rec.Size()
	*outcome = *outcome + 1
	if c.failure != nil && counts.Unchecked > 0 {
		counts.Error = c.failure.Error()
	}
	return findings, nil
}

// download reads a blob to its end, which verifies its digest.
func (c *evictedCheck) download(ctx context.Context, d digest.Digest, rec *format.Record) error {
	r := c.bucket.Open(ctx, d, rec, 0, rec.Size())
	defer r.Close()
	for {
		n, err := io.CopyN(io.Discard, r, 1<<20)
		if err := c.throttle(ctx, int(n)); err != nil {
			return err
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// lost returns the finding for an evicted blob that has no intact object in the bucket. Unless this
// is a dry run, it also quarantines the blob. The registry then stops claiming to have the blob, so
// the next push uploads it again.
func (c *evictedCheck) lost(ctx context.Context, d digest.Digest, rec *format.Record, loss error) check.Finding {
	f := check.Finding{Problem: check.LostObject, Path: rec.Name, Detail: loss.Error(), Remedy: "push or import the image again"}
	if c.opt.DryRun {
		repair := check.RemedyRepair
		if c.opt.Download {
			repair = "run fsck --download --repair"
		}
		f.Remedy = repair + " to mark it as missing, then " + f.Remedy
		return f
	}
	switch quarantined, err := c.bucket.Quarantine(ctx, d, rec, loss); {
	case err != nil:
		f.Error = err.Error()
	case quarantined:
		f.Detail += "; quarantined"
	default:
		f.Remedy = "the blob now has another copy; run the same command again to check that copy"
	}
	return f
}
