package mirror

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// maxPollInterval caps the interval at which tags with waiting images are compared with
	// upstream. Below this cap, the interval is a tenth of Options.Delay, but at least a second.
	maxPollInterval = 10 * time.Minute
	// toleratedPolls is how many consecutive polls may fail before the failure is reported to the
	// operator. A short outage needs no report, because it only makes images wait a little longer.
	toleratedPolls = 6
)

// Poll starts a background loop, which runs until Close is called. The loop checks upstream for
// each delayed tag that has a waiting image, so that the tag moves when its delay ends even if no
// client pulls it. Several registries that share a storage may poll at the same time, because the
// state of a delayed tag needs no lock.
func (r *Registries) Poll() {
	for _, m := range r.mirrors {
		if m.opt.Delay > 0 {
			m.background(m.poll)
		}
	}
}

func (m *mirrored) poll(ctx context.Context) {
	task := m.Tasks().TaskFor("mirror-delay", m.opt.Name)
	interval := min(max(m.opt.Delay/10, time.Second), maxPollInterval)
	adopted, failures := false, 0
	for range loop.NowAndEvery(ctx, interval) {
		var err error
		if !adopted {
			err = m.adoptCachedTags(ctx)
			adopted = err == nil
		}
		err = errors.Join(err, m.pollWaiting(ctx))
		failures++
		if err == nil {
			failures = 0
		}
		if err == nil || failures > toleratedPolls {
			task.Report(ctx, err)
		}
	}
}

// adoptCachedTags creates the delay state for the tags that were cached before the delay was turned
// on. Without that state, a tag that is evicted from the cache would look new on its next pull, and
// would be served without a delay.
func (m *mirrored) adoptCachedTags(ctx context.Context) error {
	prefix := m.opt.Name + "/"
	names, _, err := m.Repositories(ctx, prefix, math.MaxInt)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, prefix) {
			break
		}
		tags, err := m.TagList(ctx, name)
		if err != nil && !errors.Is(err, images.ErrNameUnknown) {
			return err
		}
		for _, tag := range tags {
			if !m.isDelayed(tag.Name) {
				continue
			}
			if _, err := m.readDelayed(ctx, m.cache.upstreamName(name), tag.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// pollWaiting goes through the tags that have a new image waiting for its delay to pass, and
// compares each of them with upstream. It returns the last error that occurred.
func (m *mirrored) pollWaiting(ctx context.Context) error {
	tags, failure := m.delayed.Waiting(ctx, m.opt.Name+"/")
	for _, t := range tags {
		repository := m.cache.upstreamName(t.Repository)
		if !m.has(repository) {
			continue
		}
		err := m.pollTag(ctx, repository, t.Name)
		if err != nil {
			failure = fmt.Errorf("the waiting images of %s:%s cannot advance: %w", t.Repository, t.Name, err)
		}
		var failed *remote.Error
		if ctx.Err() != nil || errors.As(err, &failed) && failed.IsUnavailable() {
			break
		}
	}
	return failure
}

func (m *Mirror) pollTag(ctx context.Context, repository, tag string) error {
	comparing, cancel := context.WithTimeout(ctx, newTagTimeout)
	defer cancel()
	now, err := m.advance(comparing, repository, tag)
	if err != nil {
		return err
	}
	if isDeletion(now.upstreamErr) {
		return nil
	}
	if err := errors.Join(now.upstreamErr, now.checkErr); err != nil {
		return err
	}
	// Download the tag's new image only if a client has pulled the previous image. Otherwise, an
	// unused tag that moves daily would keep filling the cache. If the download is skipped, the
	// next pull moves the cached tag.
	cached, err := m.cache.tagged(comparing, repository, tag)
	if errors.Is(err, images.ErrManifestUnknown) {
		return nil
	}
	if err != nil {
		return err
	}
	if cached.Digest == now.Current() || m.cache.isPushed(cached) {
		return nil
	}
	pulled, err := m.LastPull(comparing, m.cache.name(repository), cached.Digest)
	if err != nil {
		return err
	}
	if pulled.IsZero() {
		return nil
	}
	return m.catchUp(ctx, repository, tag)
}
