// Package transfer copies images from files or from another registry into an images.Store, with
// unchanged digests. It stores an image completely before the caller sets a tag, and it skips
// content that is already stored, so that repeating an interrupted copy resumes that copy.
package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Source provides the content that a Copier reads. Its methods are called concurrently and with
// valid digests, and fail with fs.ErrNotExist for missing content. The Copier verifies all content,
// but the Source must limit the duration and the size of its responses.
type Source interface {
	// Manifest returns the content and the media type of a manifest. The media type is "" if the
	// source does not state it. A manifest of more than limit bytes fails with images.ErrTooLarge.
	Manifest(ctx context.Context, repository string, d digest.Digest, limit int64) (content []byte, mediaType string, err error)
	// Blob opens a blob at an offset.
	Blob(ctx context.Context, repository string, blob images.Reference, offset int64) (io.ReadCloser, error)
	// Size returns the size of a blob in bytes.
	Size(ctx context.Context, repository string, blob images.Reference) (int64, error)
	// Referrers lists the manifests whose subject is d.
	Referrers(ctx context.Context, repository string, d digest.Digest) ([]v1.Descriptor, error)
	// CurrentReferrers is like Referrers, but ignores lists that may still name deleted referrers,
	// such as the index under a referrers fallback tag.
	CurrentReferrers(ctx context.Context, repository string, d digest.Digest) ([]v1.Descriptor, error)
}

// ErrOmitted is returned by a Source for a blob that it leaves out on purpose, because it expects
// the target to have the blob.
var ErrOmitted = errors.New("it was left out")

// Options configure a Copier.
type Options struct {
	// Actor makes the copies. Its way decides whether blocked and purged content is refused.
	Actor permit.Actor
	// Jobs is how many blobs are transferred at once; default 4.
	Jobs int
	// SlowAfter is the time after which a blob transfer counts as slow. A slow transfer no longer
	// counts towards Jobs, so that it does not block other blobs. At most 12 slow transfers run in
	// addition to Jobs. If SlowAfter is 0, no transfer counts as slow.
	SlowAfter time.Duration
	// Rate limits reads of blobs, in bytes per second; 0 means no limit.
	Rate int64
	// DryRun makes the Copier only count what it would copy, without writing anything.
	DryRun bool
	// Verify makes the Copier read and verify the source's manifests and blobs even if the target
	// already has them.
	Verify bool
	// Prepare, if not nil, gets each manifest after its blobs are copied, and before it is stored.
	Prepare func(ctx context.Context, repository string, m *images.Manifest) error
	// Reuse selects the repositories of the target from which the Copier may mount an existing blob
	// instead of downloading it. If Reuse is nil, all repositories are selected, which is safe only
	// with a trusted source. An untrusted source could list the digest of a private blob in a
	// manifest, and so make that blob readable in the repository that is being copied.
	Reuse func(repository string) bool
	// Room, if not nil, makes each image wait until the disk has room for it.
	Room *Room
	// Admissions, if not nil, makes an image fail before its blobs are downloaded if they would
	// exceed a quota or Free.
	Admissions *Admissions
	// Free, if not nil, returns how many more bytes the storage would accept.
	Free func() int64
	// Unreported, if not nil, says whether a manifest that is stored now causes no webhook.
	Unreported func() bool
	// Deltas apply to the repositories that have UseDeltas.
	Deltas DeltaOptions
	// Origin, if not nil, tells the Copier which of the source's manifests came from a pull-through
	// cache. It returns the upstream registry of such a manifest, and "" for a manifest that was
	// pushed. A cached manifest may lack blobs, because a cache stores only the blobs that were
	// pulled.
	Origin func(repository string, d digest.Digest) string
}

// Copier copies images from one source. It is safe for concurrent use.
type Copier struct {
	source Source
	target *images.Store
	gate   *images.Gate
	opt    Options

	slots     *semaphore.Weighted // limits concurrent blob transfers
	slowSlots *semaphore.Weighted // limits the transfers that have exceeded Options.SlowAfter
	limit     *throttle.Limiter
	full      spaceBackoff
	downloads downloads
	transfers ctxlock.Keyed[digest.Digest]
	planned   results // blobs that a dry run has counted

	// These limit how many copies, and how many brief operations, hold a large manifest.
	largeCopies, largeUses *semaphore.Weighted

	bytes, manifests atomic.Int64

	mu          sync.Mutex
	deltaCounts DeltaCounts
}

// NewCopier returns a Copier. It does no I/O.
func NewCopier(source Source, target *images.Store, opt Options) *Copier {
	opt.Jobs = cmp.Or(opt.Jobs, 4)
	opt.Deltas.Turns = cmp.Or(opt.Deltas.Turns, new(Turns))
	return &Copier{
		source: source, target: target, gate: target.Gate(opt.Actor), opt: opt,
		slots: semaphore.NewWeighted(int64(opt.Jobs)), slowSlots: semaphore.NewWeighted(maxSlowTransfers),
		largeCopies: semaphore.NewWeighted(store.LargeSlots), largeUses: semaphore.NewWeighted(store.LargeSlots),
		limit: throttle.New(opt.Rate, min(opt.Rate, 1<<20)),
	}
}

// Bytes returns how many bytes of blobs have been read from the source.
func (c *Copier) Bytes() int64 { return c.bytes.Load() }

// Manifests returns how many manifests have been examined.
func (c *Copier) Manifests() int64 { return c.manifests.Load() }

// Counts describes what was added to a repository or, in a dry run, what would be added.
type Counts struct {
	Manifests int
	Blobs     int   // blobs that were transferred, as opposed to mounted
	Bytes     int64 // total size of the transferred blobs
	// Sparse counts the manifests that an added index lists, but that the source does not have.
	Sparse int
}

// Repository copies images from one repository to another. It remembers which blobs it has copied
// or failed to copy and does not try them again, so use a new Repository value each time a
// repository is copied. It is safe for concurrent use.
type Repository struct {
	// Salvage, if not nil, is called whenever a child manifest of an index cannot be copied. The
	// index is then stored without that child. Set this field before the first call of Copy.
	Salvage func(child digest.Digest, err error)
	// UseDeltas makes Copy request deltas as Options.Deltas says. Set it before the first call too.
	UseDeltas bool
	// Planned, if not nil, receives each manifest that a dry run would store, after its children.
	Planned func(m images.PutManifest, references []images.Reference)

	copier   *Copier
	from, to string
	storing  ctxlock.Keyed[digest.Digest] // locks the manifests that are being stored
	blobs    results                      // the outcomes of blob copies, so that no blob is tried twice
	planned  results                      // manifests that a dry run has counted
	// hollow holds the indexes for which the source has none of the listed images. CheckTag refuses
	// to tag these indexes.
	hollow results
	// sparse holds the indexes that list at least one image that the source lacks.
	sparse results

	mu     sync.Mutex
	counts Counts
}

// Repository prepares to copy from a repository of the source to a repository of the target.
func (c *Copier) Repository(from, to string) *Repository {
	return &Repository{copier: c, from: from, to: to}
}

// Counts returns what has been added so far.
func (r *Repository) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}

func (r *Repository) count(f func(*Counts)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.counts)
}

// Has reports whether the target has a manifest. In a dry run, it also returns true for a manifest
// that the run has only pretended to copy.
func (r *Repository) Has(ctx context.Context, d digest.Digest) (bool, error) {
	if planned, _ := r.planned.get(d); planned {
		return true, nil
	}
	m, err := r.stored(ctx, d)
	return m != nil, err
}

// IsSparse reports whether Copy has found that the source lacks some of the images of an index.
func (r *Repository) IsSparse(d digest.Digest) bool {
	sparse, _ := r.sparse.get(d)
	return sparse
}

// CheckTag returns an error if Copy has stored d as an index whose children are all missing. Such
// an index must not be tagged.
//
// Tags that are named after a digest, such as the referrers fallback tag sha256-HEX, are exempt.
// Their index lists referrers, and it is normal for all of these to have been deleted.
func (r *Repository) CheckTag(tag string, d digest.Digest) error {
	if images.AttachedTo(tag) != "" {
		return nil
	}
	_, err := r.hollow.get(d)
	return err
}

// TagTimes holds the fields of images.PutManifest that date a copied tag. Each may be zero.
type TagTimes struct {
	Pushed, Rank  time.Time
	IsPushedExact bool
}

// SetTag points a tag to the stored manifest d, as a compare-and-swap. It fails with
// images.ErrPrecondition unless the tag currently points to expected. An empty expected means that
// the tag must not exist yet.
func (r *Repository) SetTag(ctx context.Context, tag string, d, expected digest.Digest, times TagTimes) error {
	p := images.PutManifest{Digest: d, Tags: []string{tag}, Pushed: times.Pushed, IsPushedExact: times.IsPushedExact, Rank: times.Rank}
	if expected == "" {
		p.IfNoneMatch = []digest.Digest{"*"}
	} else {
		p.IfMatch = []digest.Digest{expected}
	}
	return withSlotIfNeeded(ctx, r.copier.largeUses, func(hasSlot bool) error {
		m, err := r.stored(ctx, d)
		switch {
		case err != nil:
			return err
		case m == nil:
			return errDeleted
		case isLarge(m) && !hasSlot:
			return errNeedsSlot
		}
		p.Content = m.Content
		p.MediaType = m.MediaType
		return r.put(ctx, p)
	})
}

// stored returns a manifest of the target, or nil if the target does not have the manifest.
func (r *Repository) stored(ctx context.Context, d digest.Digest) (m *images.Manifest, err error) {
	err = RetryStorage(ctx, func() (err error) {
		m, err = r.copier.ReadStored(ctx, r.to, d)
		if errors.Is(err, images.ErrManifestUnknown) {
			return nil
		}
		return err
	})
	return m, err
}

func (r *Repository) put(ctx context.Context, p images.PutManifest) error {
	p.Way = r.copier.opt.Actor.Way
	p.By = r.copier.opt.Actor.Name
	p.Imported = true
	p.Unreported = r.copier.opt.Unreported != nil && r.copier.opt.Unreported()
	p.Origin = r.origin(p.Digest)
	return RetryStorage(ctx, func() error {
		_, err := r.copier.target.PutManifest(ctx, r.to, p)
		return err
	})
}

func (r *Repository) origin(d digest.Digest) string {
	if r.copier.opt.Origin == nil {
		return ""
	}
	return r.copier.opt.Origin(r.to, d)
}

var (
	errMissing    = errors.New("missing from the source")
	errDamaged    = errors.New("the content is damaged: it does not match its digest")
	errBadBlob    = errors.New("missing or damaged")
	errUnreadable = errors.New("cannot be read from the source")
	errBlocked    = errors.New("skipped, because the source blocks it")
	errTooComplex = errors.New("the image is too complex")
	errHollow     = errors.New("the source has none of the images in this index; push the image to the source again")
	errDeleted    = errors.New("the image was deleted in this registry while it was being copied")
)

var refusals = []error{
	images.ErrManifestInvalid, images.ErrTooLarge, images.ErrDigestMismatch, images.ErrDigestInvalid, images.ErrTagInvalid,
	images.ErrNameInvalid, images.ErrDenied, images.ErrPrecondition, images.ErrPurged, images.ErrReasonInvalid,
	errMissing, errDamaged, errBadBlob, errUnreadable, errBlocked, errTooComplex, errHollow, errDeleted,
}

// IsRefusal reports whether an error was caused by the source, the content, or a policy, as opposed
// to the storage of the target. Other images can then still be copied.
func IsRefusal(err error) bool {
	return errors.As(err, new(*images.MissingError)) || slices.ContainsFunc(refusals, func(e error) bool { return errors.Is(err, e) })
}

// RetryStorage calls try, and retries it with exponential backoff if the target's storage fails. It
// does not retry errors for which IsRefusal is true.
func RetryStorage(ctx context.Context, try func() error) error {
	return Retry(ctx, FirstPause, IsRefusal, try)
}

// maxResults limits the memory of a results cache to about 30 MiB.
const maxResults = 1 << 18

// results caches the outcomes of operations on digests. It is emptied when it is full, which only
// causes operations to be repeated. The zero value is ready to use.
type results struct {
	mu  sync.Mutex
	all map[digest.Digest]error
}

func (r *results) get(d digest.Digest) (known bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	err, known = r.all[d]
	return known, err
}

// add stores err as the outcome of the operation on the digest d. It returns true if no outcome was
// stored for d before.
func (r *results) add(d digest.Digest, err error) (first bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, known := r.all[d]
	if r.all == nil || len(r.all) == maxResults {
		r.all = make(map[digest.Digest]error)
	}
	r.all[d] = err
	return !known
}
