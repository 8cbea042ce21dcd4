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

const (
	// markRetry is the pause after the marks could not be stored at the start.
	markRetry = 5 * time.Second
	// clearRetry is the pause after a proxy could not check all of its unlisted repositories.
	clearRetry = time.Minute
)

// markIfListed must succeed before any content of a repository is stored.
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

// isUnlisted reports whether a repository's content under a stored name may be private, although
// Options.Private does not list the repository.
func (m *Mirror) isUnlisted(ctx context.Context, repository, stored string) bool {
	if m.opt.Private == nil || m.opt.Private(repository) {
		return false
	}
	return m.cache.marks.mayHave(ctx, stored) || m.isNewProxy(ctx)
}

// checkMark is like checkPublic, for content that is already cached.
func (m *Mirror) checkMark(ctx context.Context, repository string, unknown error) error {
	return m.checkMarkOf(ctx, repository, m.cache.name(repository), unknown)
}

// checkMarkOf is checkMark for a repository's content under any stored name. It contacts upstream
// only for an unlisted repository, and clears the mark if that is public.
func (m *Mirror) checkMarkOf(ctx context.Context, repository, stored string, unknown error) error {
	if !m.isUnlisted(ctx, repository, stored) {
		return nil
	}
	if err := m.checkAnonymously(ctx, repository, unknown); err != nil {
		return err
	}
	if m.opt.ReadOnly {
		return nil
	}
	if err := m.cache.marks.remove(ctx, stored); err != nil {
		m.opt.Logger.Warn("cannot record that a repository is public", "repository", repository, "error", err)
	}
	return nil
}

// Withholds reports whether a repository's cached content must be hidden from readers that bypass
// the Mirror, such as the web pages. It does not contact upstream.
func (m *Mirror) Withholds(ctx context.Context, name string) bool {
	name = m.up.Name(name)
	return m.isUnlisted(ctx, name, name)
}

// Withholds is like Mirror.Withholds. A marked repository that is no longer mirrored cannot be
// checked, so it stays hidden. After HidePushed, so does a repository with a pushed image.
func (r *Registries) Withholds(ctx context.Context, name string) bool {
	m, repository := r.find(context.Background(), name)
	switch {
	case m == nil:
		return r.hidesPushed || r.marks.mayHaveUnlessPushed(ctx, name)
	case m.cache.hidesLists(ctx, repository):
		return true
	case !m.has(repository):
		return r.marks.mayHave(ctx, name)
	}
	return m.isUnlisted(ctx, m.up.Name(repository), name)
}
