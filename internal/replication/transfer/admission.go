package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// maxBuffered is how many of a blob's received bytes may still be in the store's write buffers.
const maxBuffered = 20 << 20

// Admissions tracks the images that are being copied, so that another one begins only if the disk
// and the quotas have room for all of them. Otherwise, a backlog would fill the disk with parts of
// every image. It is safe for concurrent use, and the Copiers of one target should share it.
type Admissions struct {
	deciding ctxlock.Mutex // held from the checks of an image until it is added
	// tooLarge holds the indexes that the disk had no room for, by REPOSITORY@DIGEST.
	tooLarge expiring.Map[tooFullError]

	mu       sync.Mutex
	admitted []*admission
}

// NewAdmissions returns an empty Admissions.
func NewAdmissions() *Admissions { return &Admissions{deciding: ctxlock.New()} }

// admission is an image that is being copied.
type admission struct {
	items []db.QuotaItem // all its blobs
	// unstored holds the bytes that each missing blob still lacks. Images share the counter of a
	// common blob.
	unstored map[digest.Digest]*atomic.Int64
}

// snapshot returns the union of the admitted images.
func (a *Admissions) snapshot() admission {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := admission{unstored: make(map[digest.Digest]*atomic.Int64)}
	for _, image := range a.admitted {
		all.items = append(all.items, image.items...)
		maps.Copy(all.unstored, image.unstored)
	}
	return all
}

func (a *Admissions) add(image *admission) (remove func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.admitted = append(a.admitted, image)
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.admitted = slices.DeleteFunc(a.admitted, func(other *admission) bool { return other == image })
	}
}

// unstored returns the counter of a blob. If no admitted image lacks the blob, or if a is nil, the
// counter has no effect.
func (a *Admissions) unstored(d digest.Digest) *atomic.Int64 {
	if a == nil {
		return new(atomic.Int64)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, image := range a.admitted {
		if counter := image.unstored[d]; counter != nil {
			return counter
		}
	}
	return new(atomic.Int64)
}

func (image *admission) unstoredBytes() (sum int64) {
	for _, counter := range image.unstored {
		sum += counter.Load()
	}
	return sum
}

// admit fails unless an image fits beside the admitted ones. missing lists those of its references
// that the target lacks. The caller must call release when the copy has ended.
//
// Only a quota that refuses the image alone causes an error for which IsRefusal is true. An image
// that merely has to wait for others must not be delayed by a caller's backoff.
func (r *Repository) admit(ctx context.Context, references, missing []images.Reference) (release func(), err error) {
	admissions := r.copier.opt.Admissions
	if admissions == nil {
		return func() {}, nil
	}
	image := r.newAdmission(ctx, references, missing)
	if err := RetryStorage(ctx, func() error { return r.copier.target.CheckQuota(ctx, r.to, image.items, nil) }); err != nil {
		return nil, err
	}
	if err := admissions.deciding.LockContext(ctx); err != nil {
		return nil, err
	}
	defer admissions.deciding.Unlock()
	others := admissions.snapshot()
	err = r.copier.target.CheckQuota(ctx, r.to, image.items, others.items)
	if errors.Is(err, images.ErrDenied) {
		return nil, errors.New("beside the images that are being copied, " + err.Error())
	}
	if err != nil {
		return nil, err
	}
	if err := r.checkSpace(image, others); err != nil {
		return nil, err
	}
	return admissions.add(image), nil
}

func (r *Repository) newAdmission(ctx context.Context, references, missing []images.Reference) *admission {
	image := &admission{unstored: make(map[digest.Digest]*atomic.Int64)}
	for _, ref := range references {
		if isRequiredBlob(ref) {
			image.items = append(image.items, db.QuotaItem{Kind: db.ItemBlob, Repository: r.to, Digest: ref.Digest, Size: statedSize(ref)})
		}
	}
	for _, ref := range missing {
		if isRequiredBlob(ref) {
			image.unstored[ref.Digest] = new(atomic.Int64)
			image.unstored[ref.Digest].Store(max(statedSize(ref)-r.resumableBytes(ctx, ref), 0))
		}
	}
	return image
}

// isRequiredBlob excludes manifests, and foreign layers, which the source usually lacks.
func isRequiredBlob(ref images.Reference) bool {
	isForeign := ref.Optional && db.IsNonDistributable(ref.MediaType)
	return !ref.Manifest && !isForeign && images.CheckDigest(ref.Digest) == nil
}

// checkSpace fails if an image does not fit into Options.Free beside the others. It makes the image
// share their counters.
func (r *Repository) checkSpace(image *admission, others admission) error {
	if r.copier.opt.Free == nil {
		return nil
	}
	hasNewBlobs := false
	for d := range image.unstored {
		if shared := others.unstored[d]; shared != nil {
			image.unstored[d] = shared
			delete(others.unstored, d)
		} else {
			hasNewBlobs = true
		}
	}
	// Read the counters first, so that bytes that are stored meanwhile are not missed.
	needed := image.unstoredBytes()
	var reserved int64
	if hasNewBlobs { // Otherwise, its blobs are admitted already, as for the child of an index.
		reserved = others.unstoredBytes()
	}
	if needed == 0 || needed+reserved <= r.copier.opt.Free() {
		return nil
	}
	return tooFullError{needed}
}

type tooFullError struct{ needed int64 } // in bytes

func (e tooFullError) Error() string {
	return fmt.Sprintf("the disk is too full for %s of layers; free some space, or enlarge the disk", humanize.IBytes(uint64(e.needed)))
}

// withProgress returns a stream that shrinks the space that is reserved for a blob while it is
// read.
func (r *Repository) withProgress(ref images.Reference, stream streamFunc) streamFunc {
	unstored := r.copier.opt.Admissions.unstored(ref.Digest)
	return func(offset int64, consume func(io.Reader) error) error {
		left := max(statedSize(ref)-offset, 0)
		unstored.Store(left)
		return stream(offset, func(content io.Reader) error {
			return consume(io.TeeReader(content, &progressWriter{unstored: unstored, total: left}))
		})
	}
}

type progressWriter struct {
	unstored        *atomic.Int64
	total, received int64
}

func (w *progressWriter) Write(p []byte) (int, error) {
	w.received += int64(len(p))
	stored := max(w.received-maxBuffered, 0)
	w.unstored.Store(max(w.total-stored, 0))
	return len(p), nil
}
