package mirror

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// This file marks the repositories whose cached content may be private. unlisted.go defines the
// terms, and says what a mark protects.

const (
	// markRetry is the pause after the marks could not be stored at the start.
	markRetry = 5 * time.Second
	// clearRetry is the pause after a proxy could not check all of its unlisted repositories.
	clearRetry = time.Minute
)

// markIfListed marks a listed repository. It must succeed before any of its content is stored.
func (s cache) markIfListed(ctx context.Context, repository string) error {
	if s.private == nil || !s.private(repository) {
		return nil
	}
	return s.marks.add(ctx, s.name(repository))
}

// StartMarking marks the cached repositories that may be private, because an earlier version or an
// import has stored them without a mark. It works in the background until it succeeds. A proxy
// marks even its public repositories, so it then clears their marks.
func (m *Mirror) StartMarking() {
	if m.opt.Private == nil || m.opt.ReadOnly {
		return
	}
	m.background(func(ctx context.Context) {
		for range loop.NowAndEvery(ctx, markRetry) {
			err := m.markCached(ctx)
			if err == nil || errors.Is(err, context.Canceled) {
				break
			}
			m.opt.Logger.Warn("cannot mark the private repositories in the cache; will try again", "error", err)
		}
		if m.opt.Name != "" {
			return
		}
		private := make(map[string]bool)
		for range loop.NowAndEvery(ctx, clearRetry) {
			if m.clearPublicMarks(ctx, private) {
				return
			}
		}
	})
}

// clearPublicMarks checks the unlisted repositories of a proxy, so that an outage finds the public
// ones open. It skips those in private, and adds those that upstream denies. It reports whether no
// repository is left to check.
func (m *Mirror) clearPublicMarks(ctx context.Context, private map[string]bool) (isDone bool) {
	list := m.cache.marks.current(ctx)
	isDone = list != nil
	for mark := range list.All() {
		if mark.Name == proxyMarked || private[mark.Name] || m.opt.Private(mark.Name) {
			continue
		}
		err := m.checkMark(ctx, mark.Name, images.ErrNameUnknown)
		failed, isFailure := errors.AsType[*remote.Error](err)
		switch {
		case errors.Is(err, images.ErrNameUnknown):
			private[mark.Name] = true
		case ctx.Err() != nil, isFailure && failed.IsUnavailable():
			return false // The other checks would fail too.
		case m.cache.marks.has(ctx, mark.Name):
			isDone = false
		}
	}
	return isDone
}

// StartMarking calls Mirror.StartMarking for all upstream registries.
func (r *Registries) StartMarking() {
	for _, m := range r.mirrors {
		m.StartMarking()
	}
}

func (m *Mirror) markCached(ctx context.Context) error {
	if err := m.cache.check(ctx); err != nil {
		return err
	}
	marksAll := m.isNewProxy(ctx)
	if marksAll && m.cache.marks.current(ctx) == nil {
		return errors.New("the marks cannot be read")
	}
	stored, _, err := m.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return err
	}
	var names []string
	for _, name := range stored {
		repository, isOwn := strings.CutPrefix(name, m.cache.name(""))
		if marksAll || (isOwn && m.opt.Private(repository)) {
			names = append(names, name)
		}
	}
	if marksAll {
		names = append(names, proxyMarked)
	}
	return m.cache.marks.add(ctx, names...)
}

// isNewProxy reports whether a proxy with a login has yet to mark its repositories. Earlier
// versions cached whatever that login could read.
func (m *Mirror) isNewProxy(ctx context.Context) bool {
	return m.opt.Name == "" && m.opt.Credentials != nil && !m.cache.marks.has(ctx, proxyMarked)
}
