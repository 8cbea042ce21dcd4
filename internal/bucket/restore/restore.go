// Package restore reads the backup in a bucket, either to fill an empty registry or as the source
// of an import.
package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Options configure a Restore.
type Options struct {
	Choice
	// Claim makes the restored registry the owner of the bucket; see bucket.Backup.Claim.
	// Otherwise, the result is read-only, and nothing is written to the bucket.
	Claim bool
	// CopyUpTo is the size in bytes above which a blob stays in the bucket, as if it had been
	// evicted. If it is 0, all blobs are copied.
	CopyUpTo int64
	// CheckRoom can refuse a restore that copies all blobs, before anything is written. It receives
	// their total size in bytes, and may be nil.
	CheckRoom func(bytes int64) error
	// Jobs, Rate, and Tokens are as in importer.Options.
	Jobs   int
	Rate   int64
	Tokens func(ctx context.Context, stored []byte) (restored bool, err error)
	// TempDir is as in SourceOptions.
	TempDir string
}

// Report says what a restore has done.
type Report struct {
	Snapshot layout.Name `json:"snapshot"`
	Time     time.Time   `json:"time"` // when the snapshot was taken
	*importer.Report
	// BackupTokens counts the tokens in the snapshot, whether or not they were restored.
	BackupTokens int `json:"backup_tokens"`
	// EvictedBlobs and EvictedBytes count the blobs that stayed in the bucket, and were not
	// verified.
	EvictedBlobs int   `json:"evicted_blobs,omitempty"`
	EvictedBytes int64 `json:"evicted_bytes,omitempty"`
	// Superseded lists the branches that were open before the claim.
	Superseded []string `json:"superseded,omitempty"`
}

// Restore fills an empty store from a bucket.
type Restore struct {
	store    *images.Store
	bucket   *layout.Bucket
	opt      Options
	importer atomic.Pointer[importer.Importer]
	bytes    atomic.Int64
}

// New returns a Restore. The store must have no policies, which could refuse restored images.
func New(store *images.Store, b *layout.Bucket, opt Options) *Restore {
	return &Restore{store: store, bucket: b, opt: opt}
}

// Progress returns the progress of the copy, and the total size of the snapshot's blobs in bytes.
// Both are zero while the catalog is being read, and the size is zero with Options.CopyUpTo. It is
// safe to call during Run.
func (r *Restore) Progress() (_ transfer.Progress, bytes int64) {
	if im := r.importer.Load(); im != nil {
		return im.Progress(), r.bytes.Load()
	}
	return transfer.Progress{}, 0
}

// Run restores the chosen snapshot, or continues an interrupted restore. Until it succeeds, the
// store cannot be served. The report is nil if nothing was copied. Run can fail with
// bucket.ErrNotEmpty, ErrNoBackup, or ErrChoice.
func (r *Restore) Run(ctx context.Context) (_ *Report, err error) {
	b := bucket.New(r.store, r.bucket, bucket.Options{})
	source, err := r.open(ctx, b)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	if r.opt.CopyUpTo == 0 && r.opt.CheckRoom != nil {
		if err := r.opt.CheckRoom(source.Bytes); err != nil {
			return nil, err
		}
	}
	if err := b.BeginRestore(ctx, source.Snapshot, r.opt.CopyUpTo > 0); err != nil {
		return nil, err
	}
	// An interrupted run may have marked repositories as followed, which would refuse the import.
	if err := r.setOwners(ctx, source.followed, true); err != nil {
		return nil, err
	}
	opt := importer.Options{Jobs: r.opt.Jobs, Rate: r.opt.Rate, Tokens: r.opt.Tokens}
	if r.opt.CopyUpTo > 0 {
		opt.Evicted = func(d digest.Digest, size int64) *format.Evicted { return source.evicted(d, size, r.opt.CopyUpTo) }
	} else {
		r.bytes.Store(source.Bytes)
	}
	im := importer.NewForBucket(source, source.Skipped, r.store, opt)
	r.importer.Store(im)
	report := &Report{Snapshot: source.Snapshot, Time: source.Time, BackupTokens: source.tokens}
	if report.Report, err = im.Run(ctx); err == nil {
		err = r.setOwners(ctx, source.followed, false)
	}
	if err == nil {
		report.Superseded, err = b.FinishRestore(ctx, r.opt.Claim)
	}
	if err == nil {
		var s bucket.Status
		s, err = bucket.ReadStatus(ctx, r.store)
		report.EvictedBlobs, report.EvictedBytes = s.EvictedBlobs, s.EvictedBytes
	}
	report.Complete = err == nil
	return report, err
}

// open opens the chosen snapshot. An interrupted restore must continue with its own snapshot,
// because a mixture of two would bring deleted tags back.
func (r *Restore) open(ctx context.Context, b *bucket.Backup) (*Source, error) {
	begun, err := b.Restoring(ctx)
	if err != nil {
		return nil, err
	}
	opt := SourceOptions{Choice: r.opt.Choice, TempDir: r.opt.TempDir}
	if begun.IsZero() {
		return Open(ctx, r.bucket, opt)
	}
	const remedy = "empty the data directory, and restore again"
	entries, err := r.bucket.Entries(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(entries, func(e layout.Entry) bool { return e.Name == begun }) {
		return nil, fmt.Errorf("the interrupted restore cannot continue, because %s does not have its snapshot %s; %s", r.bucket, begun, remedy)
	}
	if opt.At.IsZero() && (opt.Snapshot == "" || opt.Snapshot == begun.Branch) {
		opt.Snapshot = begun.String()
	}
	source, err := Open(ctx, r.bucket, opt)
	if err == nil && source.Snapshot != begun {
		return nil, errors.Join(fmt.Errorf("a restore of the snapshot %s was interrupted; omit --at and --snapshot to continue it, or %s", begun, remedy), source.Close())
	}
	return source, err
}

// setOwners records which repositories follow other registries. With promoted, they accept pushes.
func (r *Restore) setOwners(ctx context.Context, followed []statefile.Followed, promoted bool) error {
	for _, f := range followed {
		if err := images.CheckRepository(f.Repository); err != nil {
			return err
		}
		o, err := r.store.Owner(ctx, f.Repository)
		if err != nil {
			return err
		}
		o.Source = f.Source
		o.URL = f.URL
		o.Repository = f.SourceRepository
		o.Via = f.Via
		o.Promoted, o.Since = promoted || f.Promoted, r.store.DB().Options().Now()
		if _, err := r.store.Recheck(ctx, f.Repository); err != nil {
			return err
		}
		if err := r.store.SetOwner(ctx, f.Repository, o); err != nil {
			return err
		}
	}
	return nil
}
