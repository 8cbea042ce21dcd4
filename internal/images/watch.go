package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Change describes a stored change of a manifest or its tags.
type Change struct {
	Repository string
	Deleted    bool // the manifest or the tags were deleted; otherwise they were pushed or restored
	// Digest identifies the manifest that was pushed, restored, or deleted. It is empty if the
	// change is a deletion of tags. The deletion of a tagged manifest is reported as separate
	// changes for the tags and for the manifest.
	Digest    digest.Digest
	MediaType string   // empty for a deletion
	Size      int64    // the manifest's size in bytes; 0 for a deletion
	Tags      []string // the tags that now point to Digest, or that were deleted
	By        string   // the user, or a name in parentheses for the registry's own work; "" if unknown

	// EndIntent, unless it is nil, ends the intent that has preceded the change (see WatchIntents).
	// The watcher may call it, so that it can store the change and the end with one write.
	EndIntent func()
}

// Watch makes the Store call watcher after each change that it writes, in any operation. A repeated
// push counts as a change. The watcher does not see changes by other Stores. It also does not see
// failed writes, even though such a write may still take effect.
//
// The watcher receives the context of the operation. It may block only briefly, and must not modify
// the Change. Watch must be called before the Store is used concurrently.
func (s *Store) Watch(watcher func(context.Context, Change)) { s.watcher = watcher }

// WatchIntents makes the Store call begin before an operation sets tags, because a crash can
// separate their write from its report. The Change is the intended one. It has only a repository
// and a user if the tags are not known yet.
//
// Unless end is nil, the Store calls it after it has reported the operation's changes, or when the
// operation has failed. It does not after a failed sync, whose writes may appear after a restart.
// end must be idempotent. WatchIntents must be called before the Store is used concurrently.
func (s *Store) WatchIntents(begin func(context.Context, Change) (end func())) {
	s.intentWatcher = begin
}

// beginIntent returns nil if no watcher has recorded the intent.
func (s *Store) beginIntent(ctx context.Context, c Change) (end func()) {
	if s.intentWatcher == nil {
		return nil
	}
	return s.intentWatcher(ctx, c)
}

func endIntent(ctx context.Context, end func()) {
	if end != nil {
		kv.WhenDurable(ctx, end)
	}
}

func (s *Store) report(ctx context.Context, c Change) {
	if s.watcher != nil {
		kv.WhenDurable(ctx, func() { s.watcher(ctx, c) })
	}
}

// reportUntagged reports the deletion of tags, if there are any.
func (s *Store) reportUntagged(ctx context.Context, repository, actor string, tags ...*db.Tag) {
	if len(tags) == 0 {
		return
	}
	c := Change{Repository: repository, Deleted: true, By: actor}
	for _, t := range tags {
		c.Tags = append(c.Tags, t.Name)
	}
	s.report(ctx, c)
}

// report tells the Store's watcher about the manifest and the tags that the request has written. An
// undelete or other restoration reports nothing if the manifest already existed and no tag was set.
func (p *put) report(ctx context.Context, existed bool, changes []tagChange) {
	if p.Unreported {
		return
	}
	tags := p.Tags
	if p.restore != nil {
		tags = nil
		for _, c := range changes {
			tags = append(tags, c.tag.Name)
		}
		if existed && len(tags) == 0 {
			return
		}
	}
	p.store.report(ctx, p.change(tags))
}

func (p *put) change(tags []string) Change {
	return Change{
		Repository: p.repository, Digest: p.Digest, MediaType: p.doc.MediaType, Size: int64(len(p.Content)), Tags: tags, By: p.tagger(),
		EndIntent: p.endIntent,
	}
}
