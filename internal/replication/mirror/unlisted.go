package mirror

import "context"

// This file keeps a private repository private after the operator has removed it from
// Options.Private.
//
//   - A repository is listed while Options.Private selects it.
//   - Its mark is a stored note that its cached content may be private; see marking.go.
//   - It is unlisted if it has a mark, but is no longer listed.
//
// The content of an unlisted repository is withheld until upstream serves that repository to an
// anonymous request, which clears the mark.

// isUnlisted reports whether a repository is unlisted. Its mark is under its stored name, which
// includes the upstream. A mark that cannot be read, or is yet to be written, counts as present.
func (m *Mirror) isUnlisted(ctx context.Context, repository, stored string) bool {
	if m.opt.Private == nil || m.opt.Private(repository) {
		return false
	}
	return m.cache.marks.mayHave(ctx, stored) || m.isNewProxy(ctx)
}

// checkMark fails with the error "unknown" if a repository is unlisted and upstream does not serve
// it anonymously. It is the counterpart of checkPublic for content that is already cached.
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
