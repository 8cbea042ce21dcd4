package follow

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// These constants limit the number of images that are copied concurrently, including the downloads
// that earlier passes started.
const (
	maxRepositoryDownloads = 2 * maxConcurrentTags
	maxDownloads           = 2 * maxConcurrentRepositories * maxRepositoryDownloads
)

// slowAfter is the time after which a layer's download no longer counts towards the limit on
// concurrent transfers, so that slow layers do not block other layers.
const slowAfter = 15 * time.Second

var errCopying = errors.New("the image is still being copied")

// download is a background job that copies an image. It can outlast the pass that started it.
type download struct {
	deadline time.Time // no pass waits for the download beyond this time
	// copies is the object that transfers the image from the source. It belongs to the comparison
	// that started this download, which may have run in an earlier pass.
	copies *transfer.Repository
	cancel context.CancelFunc
	done   chan struct{}
	err    error // valid once done is closed
}

func (d *download) stop() { d.cancel(); <-d.done }

// download copies an image. If that takes longer than the polling interval, it returns errCopying,
// so that the pass can end. The copy continues, and a later pass collects its result.
func (c *comparison) download(ctx context.Context, image digest.Digest, similar []digest.Digest) error {
	d := c.startDownload(ctx, image, similar)
	if d == nil {
		return errCopying
	}
	select {
	case <-d.done:
	case <-ctx.Done():
		d.stop()
	case <-time.After(time.Until(d.deadline)):
	}
	select {
	case <-d.done:
		c.record(func() {
			delete(c.copying, image)
			if d.copies != c.copies {
				c.copiedEarlier[image] = d.copies
			}
		})
		return d.err
	default:
		return errCopying
	}
}

// catchUp handles a tag that the source moves faster than the follower can copy its images. If the
// follower always switched to the newest image, it would never finish a copy. catchUp therefore
// keeps copying the image of the tag's oldest unapplied change as well.
//
// newest is the tag's latest change, whose image is still being copied. catchUp returns errCopying
// until the older image is complete. It then returns the older change, for the caller to apply.
func (c *comparison) catchUp(ctx context.Context, newest *change) (*change, error) {
	name := newest.local.Name
	oldest := newest
	err := errCopying
	// A change that an earlier pass left pending is valid only if the local tag is still the same
	// as in that pass.
	if earlier := c.r.pending[name]; earlier != nil && earlier.local.Digest == newest.local.Digest && earlier.local.Set.Equal(newest.local.Set) {
		oldest = earlier
		if earlier.to.Digest != newest.to.Digest {
			err = c.copyWithAttachedTags(ctx, newest.local, earlier.to.Digest)
		}
	}
	if err != nil && !errors.Is(err, errCopying) { // for example, the source has deleted the older image
		oldest, err = newest, errCopying
	}
	c.record(func() {
		if c.copying[oldest.to.Digest] != nil || oldest != newest {
			c.pending[name] = oldest
		}
	})
	return &change{local: oldest.local, to: oldest.to, hasExactTime: oldest.hasExactTime, isOld: oldest.isOld}, err
}

// startDownload returns the download of an image, and starts it if necessary. It returns nil if too
// many other downloads are running.
func (c *comparison) startDownload(ctx context.Context, image digest.Digest, similar []digest.Digest) *download {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := cmp.Or(c.copying[image], c.r.copying[image])
	if d == nil {
		if max(len(c.copying), int(c.r.downloads.Load())) >= maxRepositoryDownloads || c.downloads.Load() >= maxDownloads {
			return nil
		}
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		wait := cmp.Or(c.opt.Interval, time.Minute)
		if c.r.large {
			// Large repositories are compared one at a time instead of concurrently, so their waits
			// for downloads add up. Shorten each wait to compensate.
			wait /= maxConcurrentRepositories
		}
		d = &download{copies: c.copies, deadline: time.Now().Add(wait), cancel: cancel, done: make(chan struct{})}
		c.downloads.Add(1)
		c.r.downloads.Add(1)
		go func() {
			defer cancel()
			d.err = c.copies.Copy(ctx, image, "", similar...)
			c.downloads.Add(-1)
			c.r.downloads.Add(-1)
			close(d.done)
		}()
	}
	c.copying[image] = d
	return d
}

// hasRateLimitedDownload reports whether one of the downloads that the last comparison left running
// has since failed because of a rate limit.
func (r *repository) hasRateLimitedDownload() bool {
	for _, d := range r.copying {
		select {
		case <-d.done:
			if errors.Is(d.err, remote.ErrRateLimited) {
				return true
			}
		default:
		}
	}
	return false
}

// setResult stores the outcome of a repository's latest comparison, and the time of that
// comparison. It stops the running downloads that the new outcome no longer lists.
func (r *repository) setResult(compared time.Time, next result) {
	for image, d := range r.copying {
		if next.copying[image] != d {
			d.stop()
		}
	}
	r.compared, r.result = compared, next
}
