// Package restore reads the backup in a bucket, either to fill an empty registry or as the source
// of an import.
//
// A snapshot is stored as several objects, called parts. Each line of a part is a JSON value that
// describes a manifest, a tag, or a fact. A fact is any other item of the backup, such as a token
// or a pull time. Package kinds lists the kinds of facts, and package bucket defines the other
// terms.
package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// DefaultJobs is a good value for Options.Jobs. It is high, because each request to a bucket takes
// tens of milliseconds.
const DefaultJobs = 64

// ErrNoRoom means that the blobs of a snapshot do not fit on the disk.
var ErrNoRoom = errors.New("use a larger disk, or set bucket.local in --config to leave the layers in the bucket")

// ErrHasLogins is the result of Options.RefuseLogins.
var ErrHasLogins = errors.New("the backup has tokens, accounts, or teams")

// Options configure a Restore.
type Options struct {
	Choice
	// Claim makes the restored registry the owner of the bucket, so that other registries on the
	// bucket become read-only. If Claim is false, the restored registry is read-only, and nothing
	// is written to the bucket.
	Claim bool
	// InheritMarker is bucket.Options.InheritMarker. It applies only with Claim.
	InheritMarker func(context.Context, layout.Marker) error
	// Setup is bucket.Options.Setup. It applies only with Claim.
	Setup string
	// WithoutConfig means that the caller has no configuration file; see
	// bucket.Options.HistoryIsDefault.
	WithoutConfig bool
	// AskOwner, if it is not 0, makes Recover wait this long for an answer from the owner of the
	// bucket before it loads anything; see bucket.Backup.AskOwner. It applies only with Claim.
	AskOwner time.Duration
	// CopyUpTo is the size in bytes above which a blob stays in the bucket, as if it had been
	// evicted. If it is 0, all blobs are copied.
	CopyUpTo int64
	// Room returns how many bytes of blobs the disk can hold. A restore that copies all blobs
	// (CopyUpTo is 0) fails with ErrNoRoom if they do not fit. If Room is nil, the space counts as
	// unlimited.
	Room func() int64
	// Erase removes all records of the store, other than the record named except. It is needed if
	// the store holds an unfinished restore that cannot be continued.
	Erase func(ctx context.Context, except string) error
	// Quotas selects the ledgers to fill; see images.Loader.Quotas.
	Quotas *policy.Rules
	// Jobs limits the number of concurrent transfers.
	Jobs int
	// Rate limits the transfers, in bytes per second.
	Rate int64
	// Tokens restores one access token from the backup. If it is nil, no token is restored.
	Tokens func(ctx context.Context, stored []byte) (restored bool, err error)
	// RefuseLogins makes Run fail before it changes anything if the backup has logins.
	RefuseLogins bool
	// Admit, if not nil, can refuse a repository. Run then fails before it changes anything.
	Admit func(repository string) error
	// KeepTokens, if not nil, revokes all tokens except the given ones. It is called only when an
	// interrupted restore is continued. The first attempt may have loaded a token that has been
	// revoked in the meantime.
	KeepTokens func(ctx context.Context, saved [][]byte) error
	// TempDir is the directory for a temporary file that holds the manifests. Default: os.TempDir.
	TempDir string
}

// Report says what a restore has done.
type Report struct {
	Snapshot layout.Name `json:"snapshot"`
	Time     time.Time   `json:"time"` // when the snapshot was taken
	*importer.Report
	// BackupTokens counts the tokens in the snapshot, whether or not they were restored.
	BackupTokens int `json:"backup_tokens"`
	// EvictedBlobs and EvictedBytes count the blobs that the restore has left in the bucket. Their
	// content was not downloaded, and so was not verified.
	EvictedBlobs int   `json:"evicted_blobs,omitempty"`
	EvictedBytes int64 `json:"evicted_bytes,omitempty"`
	// Superseded lists the branches that were open until this restore claimed the bucket.
	Superseded []string `json:"superseded,omitempty"`
	// Unclean is state.Recovery.Unclean. Only Recover sets it.
	Unclean bool `json:"-"`
}

// Restore fills an empty store from a bucket.
type Restore struct {
	store  *images.Store
	bucket *layout.Bucket
	backup *bucket.Backup
	opt    Options
	loader atomic.Pointer[loader]
	bytes  atomic.Int64
	asking atomic.Bool
}

// New returns a Restore. The store must have been opened without policies, because a policy could
// refuse an image that is being restored.
func New(store *images.Store, b *layout.Bucket, opt Options) *Restore {
	return &Restore{store: store, bucket: b, backup: bucket.New(store, b, bucket.Options{InheritMarker: opt.InheritMarker, Setup: opt.Setup}), opt: opt}
}

// Progress returns how much has been copied, and the total number of bytes to copy. Both results
// are zero while the snapshot's manifests and tags are being read. The total is also zero if
// Options.CopyUpTo leaves the large blobs in the bucket. Progress is safe to call during Run.
func (r *Restore) Progress() (_ transfer.Progress, bytes int64) {
	if l := r.loader.Load(); l != nil {
		return l.Progress(), r.bytes.Load()
	}
	return transfer.Progress{}, 0
}

// IsAsking reports whether Recover is waiting for an answer from the owner of the bucket.
func (r *Restore) IsAsking() bool { return r.asking.Load() }

// Run restores the chosen snapshot, or continues an interrupted restore. The store cannot be served
// until Run has succeeded. The report is nil if Run fails before it begins to copy. Run can fail
// with bucket.ErrNotEmpty, bucket.ErrOtherSetup, ErrNoBackup, ErrChoice, ErrNoRoom, or
// ErrHasLogins.
func (r *Restore) Run(ctx context.Context) (_ *Report, err error) {
	ctx = s3.WithBackoff(ctx)
	begun, err := r.begin(ctx)
	if err != nil {
		return nil, err
	}
	source, err := r.open(ctx, begun)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	if err := r.checkRoom(source); err != nil {
		return nil, err
	}
	if err := r.admit(ctx, source); err != nil {
		return nil, err
	}
	if r.opt.RefuseLogins {
		if err := source.checkNoLogins(ctx); err != nil {
			return nil, err
		}
	}
	if begun != nil && begun.MustErase {
		if err := r.backup.EraseRestore(ctx, r.opt.Erase); err != nil {
			return nil, err
		}
	}
	if begun != nil && !begun.MustErase {
		if err := r.checkNoPurgedContent(ctx, source); err != nil {
			return nil, err
		}
	}
	if begun == nil {
		r.opt.KeepTokens = nil // Any tokens in the store are its own, not those of an earlier attempt.
	}
	report, err := r.load(ctx, source, state.Restore{Snapshot: source.Snapshot}, r.leaveLarge(source))
	if err == nil {
		report.Superseded, err = r.backup.FinishRestore(ctx, r.opt.Claim)
	}
	return r.complete(ctx, report, err)
}

// begin returns the mark of an unfinished restore, or nil. It fails at once if the claim would be
// refused after the load.
func (r *Restore) begin(ctx context.Context) (*state.Restore, error) {
	begun, err := r.backup.Restoring(ctx)
	if err == nil && r.opt.Claim {
		err = bucket.CheckSetup(ctx, r.bucket, r.opt.Setup)
	}
	return begun, err
}

func (r *Restore) admit(ctx context.Context, source *Source) error {
	if r.opt.Admit == nil {
		return nil
	}
	names, err := source.Repositories(ctx)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := r.opt.Admit(name); err != nil {
			return err
		}
	}
	return nil
}

// startOver is the remedy for an interrupted restore that cannot continue.
const startOver = "empty the data directory or the groups, and restore again"

// checkNoPurgedContent fails if an interrupted restore has loaded content that was purged since. A
// load never removes anything, so continuing it would serve that content.
func (r *Restore) checkNoPurgedContent(ctx context.Context, source *Source) error {
	facts := factReader{Source: source, newest: source.newest()}
	return facts.eachPurge(ctx, func(ctx context.Context, m images.PurgeMarker) error {
		loaded, err := r.store.HasContentOf(ctx, m)
		if err != nil {
			return err
		}
		if !loaded {
			return nil
		}
		return fmt.Errorf("the interrupted restore cannot continue, because it has loaded %s@%s, which was purged; %s", m.Repository, m.Digest, startOver)
	})
}

func (r *Restore) checkRoom(source *Source) error {
	if r.opt.CopyUpTo > 0 || r.opt.Room == nil {
		return nil
	}
	if room := max(0, r.opt.Room()); source.Bytes > room {
		return fmt.Errorf("the snapshot has %s of blobs, but the disk has room for %s; %w", humanize.IBytes(uint64(source.Bytes)), humanize.IBytes(uint64(room)), ErrNoRoom)
	}
	return nil
}

// selector decides whether a restore leaves a blob in the bucket. It returns the blob's object if
// the blob stays there, or nil if the blob must be copied. A nil selector copies all blobs.
type selector func(d digest.Digest, statedSize int64) *format.Evicted

// leaveLarge returns a selector that leaves the blobs larger than Options.CopyUpTo in the bucket.
func (r *Restore) leaveLarge(source *Source) selector {
	if r.opt.CopyUpTo == 0 {
		return nil
	}
	return func(d digest.Digest, size int64) *format.Evicted { return source.evicted(d, size, r.opt.CopyUpTo) }
}

// load copies the snapshot of source into the store, except for the blobs that the selector "leave"
// keeps in the bucket. Before it copies anything, it saves mark as the record of an unfinished
// restore. The store cannot be served while that mark exists.
func (r *Restore) load(ctx context.Context, source *Source, mark state.Restore, leave selector) (_ *Report, err error) {
	gc.New(r.store, gc.Options{}).InitCursors(ctx)
	mark.WithoutConfig = r.opt.WithoutConfig
	if err := r.backup.BeginRestore(ctx, mark, leave != nil); err != nil {
		return nil, err
	}
	if leave == nil {
		r.bytes.Store(source.Bytes)
	}
	l := newLoader(source, r.store, loadOptions{Jobs: r.opt.Jobs, Rate: r.opt.Rate, Tokens: r.opt.Tokens, KeepTokens: r.opt.KeepTokens, Evicted: leave})
	l.records.Quotas = r.opt.Quotas
	r.loader.Store(l)
	report := &Report{Snapshot: source.Snapshot, Time: source.Time}
	report.Report, err = l.run(ctx)
	report.BackupTokens = len(l.tokens)
	return report, err
}

// complete finishes the report of a restore that has ended with err: it sets the counts of evicted
// blobs, and records whether the restore succeeded. After a failed restore, report may be nil.
func (r *Restore) complete(ctx context.Context, report *Report, err error) (*Report, error) {
	if report == nil {
		return nil, err
	}
	if err == nil {
		var s bucket.Status
		s, err = bucket.ReadStatus(ctx, r.store)
		report.EvictedBlobs, report.EvictedBytes = s.EvictedBlobs, s.EvictedBytes
		report.Unclean = s.Recovery != nil && s.Recovery.Unclean
	}
	report.Complete = err == nil
	return report, err
}

// open opens the snapshot that the options select.
//
// If an interrupted restore is being continued, mark names its snapshot, and open uses that
// snapshot by default. It fails if the options select a different one, because mixing two snapshots
// would bring deleted tags back.
func (r *Restore) open(ctx context.Context, mark *state.Restore) (*Source, error) {
	opt := SourceOptions{Choice: r.opt.Choice, TempDir: r.opt.TempDir}
	if mark == nil || mark.MustErase {
		return Open(ctx, r.bucket, opt)
	}
	begun := mark.Snapshot
	entries, err := r.bucket.Entries(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(entries, func(e layout.Entry) bool { return e.Name == begun }) {
		return nil, fmt.Errorf("the interrupted restore cannot continue, because %s does not have its snapshot %s; %s", r.bucket, begun, startOver)
	}
	if opt.At.IsZero() && (opt.Snapshot == "" || opt.Snapshot == begun.Branch) {
		opt.Snapshot = begun.String()
	}
	source, err := Open(ctx, r.bucket, opt)
	if err == nil && source.Snapshot != begun {
		return nil, errors.Join(fmt.Errorf("a restore of the snapshot %s was interrupted; omit --at and --snapshot to continue it, or %s", begun, startOver), source.Close())
	}
	return source, err
}
