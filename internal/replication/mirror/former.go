package mirror

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Former reads the marks in a registry that has no upstream left. It implements
// policy.FormerCache.
type Former struct {
	marks      *marks
	newContext func() context.Context
}

// NewFormer returns a Former whose reads use a context from newContext, because the access rules
// have none. It does no I/O.
func NewFormer(store *images.Store, newContext func() context.Context) *Former {
	return &Former{marks: newMarks(store), newContext: newContext}
}

// MayBePrivate reports whether a repository was cached as private, even if it has been deleted.
func (f *Former) MayBePrivate(repository string) bool {
	ctx, cancel := context.WithTimeout(f.newContext(), knownTagTimeout)
	defer cancel()
	return f.marks.mayHaveUnlessPushed(ctx, repository)
}

// CheckKnown fails if a repository counts as private only because the storage is failing.
func (f *Former) CheckKnown(repository string) error {
	ctx, cancel := context.WithTimeout(f.newContext(), knownTagTimeout)
	defer cancel()
	return f.marks.checkKnown(ctx, repository)
}
