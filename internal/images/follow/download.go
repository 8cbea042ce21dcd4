package follow

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/transfer"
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
	deadline time.Time            // no pass waits for the download beyond this time
	copies   *transfer.Repository // the copier of the comparison that started the download
	cancel   context.CancelFunc
	done     chan struct{}
	err      error // valid once done is closed
}

func (d *download) stop() { d.cancel(); <-d.done }

// download copies an image. If that takes longer than the polling interval, it returns errCopying,
// so that the pass can end. The copy continues, and a later pass collects its result.
func (c *comparison) download(ctx context.Context, image digest.Digest) error {
	d := c.startDownload(ctx, image)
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

// catchUp is called with a change whose image is still being copied. If the source moves a tag
// faster than its images can be copied, the newest image never arrives. So catchUp also continues
// the copy for the oldest unapplied change of the tag. It returns that change once its image has
// arrived, and otherwise errCopying.
func (c *comparison) catchUp(ctx context.Context, newest *change) (*change, error) {
	name := newest.local.Name
	oldest := newest
	err := errCopying
	// The earlier change is valid only for the local tag that was read before it.
	if earlier := c.r.pending[name]; earlier != nil && earlier.local.Digest == newest.local.Digest && earlier.local.Set.Equal(newest.local.Set) {
		oldest = earlier
		if earlier.to.Digest != newest.to.Digest {
			err = c.copyWithAttachedTags(ctx, name, earlier.to.Digest)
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
	return &change{local: oldest.local, to: oldest.to}, err
}

// startDownload returns the download of an image, and starts it if necessary. It returns nil if too
// many other downloads are running.
func (c *comparison) startDownload(ctx context.Context, image digest.Digest) *download {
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
			wait /= maxConcurrentRepositories // large repositories are compared one at a time, so their waits add up
		}
		d = &download{copies: c.copies, deadline: time.Now().Add(wait), cancel: cancel, done: make(chan struct{})}
		c.downloads.Add(1)
		c.r.downloads.Add(1)
		go func() {
			defer cancel()
			d.err = c.copies.Copy(ctx, image, "")
			c.downloads.Add(-1)
			c.r.downloads.Add(-1)
			close(d.done)
		}()
	}
	c.copying[image] = d
	return d
}

// setResult replaces the result of a repository, and stops the downloads that are not part of the
// new result.
func (r *repository) setResult(compared time.Time, next result) {
	for image, d := range r.copying {
		if next.copying[image] != d {
			d.stop()
		}
	}
	r.compared, r.result = compared, next
}
