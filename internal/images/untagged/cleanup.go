package untagged

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Request is the argument of Delete and Restore.
type Request struct {
	Repository string
	// DigestTagged makes Delete include the leftovers.
	DigestTagged bool
	// Cleanup is the ID from a Listing or a Result. By default, Delete starts a new cleanup, and
	// Restore undoes the latest one.
	Cleanup string
	By      string // the actor; "" if unknown
	Limit   int    // the maximum number of images for this call; default: all
	// Progress is called after every few images. It may be nil.
	Progress func(done, total int)
}

// Result describes the work of Delete or Restore. After an error, it describes the finished part.
type Result struct {
	Repository string          `json:"repository"`
	Cleanup    string          `json:"cleanup"`
	Digests    []digest.Digest `json:"digests"` // the deleted or restored images, without their parts
	Left       int             `json:"left"`    // the number of images for further requests
	// The bytes that only the deleted images use.
	//
	// They are counted within the repository. Until is the end of the images' restore period.
	// Restore sets neither field.
	Bytes int64     `json:"bytes"`
	Until time.Time `json:"until,omitzero"` // the end of the restore period
}

// ErrInvalidID is the error for a malformed Request.Cleanup.
var ErrInvalidID = errors.New("invalid cleanup ID; use the one from the list of untagged images")

// The ID of a cleanup is the timestamp of its preview. The fixed width makes IDs sort by time.
func formatID(ts format.Timestamp) string { return fmt.Sprintf("%016x", uint64(ts)) }

func parseID(id string) (format.Timestamp, error) {
	n, err := strconv.ParseUint(id, 16, 64)
	if err != nil || formatID(format.Timestamp(n)) != id {
		return 0, ErrInvalidID
	}
	return format.Timestamp(n), nil
}

// attrCleanup is the stored attribute of a manifest that a cleanup has deleted. Its value is the
// cleanup's ID, a space, and the actor. A push or an undelete writes a record without it.
const attrCleanup = "cleanup"

// CleanupOf returns the ID and the actor of the cleanup that has deleted a manifest. The ID is ""
// if there is none, or if the manifest cannot be restored.
func CleanupOf(rec *format.Record) (id, by string) {
	if db.Restorable(rec) {
		id, by, _ = strings.Cut(string(rec.Attrs[attrCleanup]), " ")
	}
	return id, by
}

// Delete deletes the untagged images of a repository, except for the spared ones and those that
// were pushed or lost a tag after the preview. It works on a full disk, and can be repeated after
// an interruption. It fails with *images.PolicyError in a followed repository.
func Delete(ctx context.Context, s *images.Store, request Request) (Result, error) {
	l, g, err := list(ctx, s, Selection{request.Repository, request.DigestTagged})
	if err != nil {
		return Result{}, err
	}
	gate := s.Gate(permit.Actor{Way: permit.Cleanup, Name: request.By})
	if err := gate.CheckWritable(ctx, request.Repository); err != nil {
		return Result{}, err
	}
	request.Cleanup = cmp.Or(request.Cleanup, l.Cleanup)
	previewed, err := parseID(request.Cleanup)
	if err != nil {
		return Result{}, err
	}
	var selected []digest.Digest
	for _, image := range slices.Backward(l.Images) {
		if image.Spared == "" && g.nodes[image.Digest].record.Timestamp.Step(0) <= previewed {
			selected = append(selected, image.Digest)
		}
	}
	c := &cleanup{Request: request, graph: g, gate: gate, previewed: previewed.Time()}
	opt := s.DB().Options()
	until := opt.Now().Add(opt.Grace).UTC()
	result, err := request.apply(ctx, selected, c.delete)
	result.Until = until
	result.Bytes = g.amount(func(d digest.Digest) bool {
		_, deleted := slices.BinarySearch(result.Digests, d)
		return deleted
	}).Bytes
	return result, err
}

// cleanup holds the state of one call of Delete.
type cleanup struct {
	Request
	*graph
	gate      *images.Gate
	previewed time.Time
}

// delete deletes a listed image, unless the image has changed or come into use since.
func (c *cleanup) delete(ctx context.Context, d digest.Digest) (deleted bool, err error) {
	ctx, cancel := c.store.DB().DetachFreeing(ctx)
	defer cancel()
	records := c.store.DB().Records()
	rec, err := records.Read(ctx, db.ManifestKey(c.repository, d))
	if err != nil {
		return false, err
	}
	if !db.Visible(rec) || rec.Timestamp.Step(0) != c.nodes[d].record.Timestamp.Step(0) {
		return false, nil
	}
	h, err := c.store.Holds(ctx, images.HoldQuery{Repository: c.repository, Digest: d, Record: rec})
	if err != nil {
		return false, err
	}
	hadTag := slices.ContainsFunc(h.OtherTags, func(t *db.Tag) bool { return t.LeftAt(d).After(c.previewed) })
	if !h.IsUnheld(c.DigestTagged) || hadTag {
		return false, nil
	}
	image, err := c.gate.PermitManifest(ctx, c.repository, d)
	if errors.Is(err, images.ErrRunning) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	marked := *rec
	marked.Attrs = maps.Clone(rec.Attrs)
	marked.Attrs[attrCleanup] = []byte(c.Cleanup + " " + c.By)
	err = image.DeleteUnless(ctx, &marked, func(tag string) error {
		// A digest tag that a client has set since the check keeps the image too.
		if tag == h.DigestTag && c.store.GoesWithImage(c.repository, tag, d) {
			return nil
		}
		return &images.InUseError{Digest: d, User: tag}
	})
	if errors.As(err, new(*images.InUseError)) || errors.Is(err, db.ErrConflict) {
		return false, nil
	}
	return err == nil, err
}

// Restore undoes a cleanup, and can be repeated after an interruption. It fails with
// images.ErrNotDeleted if none of the cleanup's images can be restored.
func Restore(ctx context.Context, s *images.Store, request Request) (Result, error) {
	if err := images.CheckRepository(request.Repository); err != nil {
		return Result{}, err
	}
	// Every deletion has a pending review. The list of manifests would not do, because a compaction
	// forgets the deletion of an old manifest at once.
	var reviewed []digest.Digest
	err := gc.New(s, gc.Options{}).EachPendingReview(ctx, []db.ReviewKind{db.ReviewManifest}, func(review db.Review) error {
		if review.Repository == request.Repository {
			reviewed = append(reviewed, review.Digest)
		}
		return nil
	})
	if err != nil {
		return Result{}, err
	}
	slices.Sort(reviewed)
	cleanups := make(map[string][]digest.Digest)
	latest := ""
	err = eachRecord(ctx, s, request.Repository, slices.Compact(reviewed), func(d digest.Digest, rec *format.Record) error {
		if id, _ := CleanupOf(rec); id != "" {
			cleanups[id] = append(cleanups[id], d)
			latest = max(latest, id)
		}
		return nil
	})
	if err != nil {
		return Result{}, err
	}
	request.Cleanup = cmp.Or(request.Cleanup, latest)
	selected := cleanups[request.Cleanup]
	if len(selected) == 0 {
		return Result{}, fmt.Errorf("%s: %w: its untagged images were not cleaned up, are already restored, or were removed permanently",
			request.Repository, images.ErrNotDeleted)
	}
	return request.apply(ctx, selected, func(ctx context.Context, d digest.Digest) (bool, error) {
		_, err := s.Undelete(ctx, images.Undelete{Repository: request.Repository, Digest: d, By: request.By})
		if errors.Is(err, images.ErrNotDeleted) {
			return false, nil
		}
		return err == nil, err
	})
}

// maxConcurrentChanges lets the changes of several images share a sync of the disk.
const maxConcurrentChanges = 8

// apply calls change for the selected images, until r.Limit of them have changed or a call fails.
// It sorts the digests in the result.
func (r Request) apply(
	ctx context.Context, selected []digest.Digest, change func(context.Context, digest.Digest) (bool, error),
) (Result, error) {
	result := Result{Repository: r.Repository, Cleanup: r.Cleanup, Digests: []digest.Digest{}, Left: len(selected)}
	limit := cmp.Or(r.Limit, len(selected))
	var err error
	for err == nil && result.Left > 0 && len(result.Digests) < limit {
		size := min(maxConcurrentChanges, result.Left, limit-len(result.Digests))
		batch := selected[len(selected)-result.Left:][:size]
		changed := make([]bool, size)
		var g errgroup.Group
		for i, d := range batch {
			g.Go(func() (err error) {
				ctx, release := store.AsWorker(ctx)
				defer release()
				changed[i], err = change(ctx, d)
				return err
			})
		}
		err = cmp.Or(g.Wait(), context.Cause(ctx))
		for i, d := range batch {
			if changed[i] {
				result.Digests = append(result.Digests, d)
			}
		}
		result.Left -= size
		if r.Progress != nil {
			r.Progress(len(selected)-result.Left, len(selected))
		}
	}
	slices.Sort(result.Digests)
	return result, err
}
