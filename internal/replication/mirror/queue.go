package mirror

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// maxQueued limits the length of a fetchQueue. What belongs to further images is fetched only when
// a client asks for it.
const maxQueued = 1000

// fetchQueue fetches optional content in the background, for one image at a time.
type fetchQueue struct {
	m     *Mirror
	what  string // names the content in the log
	fetch func(ctx context.Context, repository string, image digest.Digest) error
	delay time.Duration // the minimum time that an image waits

	mu      sync.Mutex
	waiting []queuedImage
	running bool
}

type queuedImage struct {
	repository string
	digest     digest.Digest
	due        time.Time
}

func (q *fetchQueue) add(repository string, d digest.Digest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	isSame := func(other queuedImage) bool { return other.digest == d && other.repository == repository }
	if q.m.opt.ReadOnly || len(q.waiting) >= maxQueued || slices.ContainsFunc(q.waiting, isSame) {
		return
	}
	q.waiting = append(q.waiting, queuedImage{repository, d, time.Now().Add(q.delay)})
	if !q.running {
		q.running = q.m.background(q.run)
	}
}

func (q *fetchQueue) run(ctx context.Context) {
	for {
		q.mu.Lock()
		if len(q.waiting) == 0 || ctx.Err() != nil {
			q.running = false
			q.mu.Unlock()
			return
		}
		next := q.waiting[0]
		q.waiting = q.waiting[1:]
		q.mu.Unlock()
		if sleep.For(ctx, time.Until(next.due)) != nil {
			continue
		}
		if err := q.fetch(ctx, next.repository, next.digest); err != nil && ctx.Err() == nil {
			q.m.opt.Logger.Debug("cannot fetch the "+q.what+" of an image", "repository", next.repository, "digest", next.digest, "error", err)
		}
	}
}
