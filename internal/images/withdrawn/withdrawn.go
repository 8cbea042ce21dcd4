// Package withdrawn stores the marks of the cached images that upstream no longer serves, and of
// which the cache may therefore hold the last copy. Package mirror sets the marks. Package
// mirrorcache evicts the marked images last, and package gc spares them in a proxy.
//
// An entry of db.WithdrawnList is named REPOSITORY:TAG@DIGEST, where the tag may be empty. Its
// timestamp is when the withdrawal was first noticed, and its value says whether a refusal has
// removed the image. A mark counts only while its image can be saved, so other code need not know
// of the marks when it deletes an image or moves a tag.
package withdrawn

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// MaxMarks limits the list, because anybody can publish and delete tags, and because each report
// reads the storage for each mark. A full list keeps its oldest marks.
const MaxMarks = 500

// MaxProtected limits the vanished images that outlast other cached ones, for the same reason.
const MaxProtected = 200

const removedValue = "removed"

// Mark is a tag that has vanished upstream, or an image that a refusal has removed.
type Mark struct {
	// Image has the stored name and the digest. Its tag is empty if a pull by digest was refused.
	Image     images.ImageRef
	IsRemoved bool
	// RestorableUntil is when a removed image may be erased. Only Current sets it.
	RestorableUntil time.Time
}

func (m Mark) entryName() string {
	return m.Image.Repository + ":" + m.Image.Tag + "@" + string(m.Image.Digest)
}

func markOf(e format.ListEntry) Mark {
	name, d, _ := strings.Cut(e.Name, "@")
	repository, tag, _ := strings.Cut(name, ":")
	return Mark{Image: images.ImageRef{Repository: repository, Tag: tag, Digest: digest.Digest(d)}, IsRemoved: string(e.Value) == removedValue}
}

// List is a snapshot of the marks.
type List struct {
	store     *images.Store
	entries   *store.List
	hasPushes bool
}

// Read returns the current marks. A damaged list lacks some. hasPushes is false if the storage
// belongs to a proxy, whose manifests record no origin.
func Read(ctx context.Context, s *images.Store, hasPushes bool) (*List, error) {
	entries, err := s.Records().List(ctx, db.WithdrawnList)
	if err != nil {
		return nil, err
	}
	return &List{s, entries, hasPushes}, nil
}

// IsFull reports whether further marks are ignored.
func (l *List) IsFull() bool { return l.entries.Len() >= MaxMarks }

// Has reports whether the list has a mark.
func (l *List) Has(m Mark) bool {
	e, _ := l.entries.Get(m.entryName())
	return l.entries.Has(m.entryName()) && markOf(e).IsRemoved == m.IsRemoved
}

// HasAnyIn reports whether a repository has a mark.
func (l *List) HasAnyIn(repository string) bool { return len(l.withPrefix(repository+":", 1)) > 0 }

func (l *List) withPrefix(prefix string, limit int) []format.ListEntry {
	page, _ := l.entries.Page(prefix, limit, func(e format.ListEntry) bool { return strings.HasPrefix(e.Name, prefix) })
	return page
}

// Add stores a mark, unless the list has it already, or is full.
func (l *List) Add(ctx context.Context, m Mark) error {
	if l.Has(m) || l.IsFull() {
		return nil
	}
	e := format.Add(m.entryName(), l.store.Records().Now())
	if m.IsRemoved {
		e.Value = []byte(removedValue)
	}
	return l.store.Records().Append(ctx, db.WithdrawnList, e)
}

// Clear removes the marks of a vanished tag, and reports whether there were any.
func (l *List) Clear(ctx context.Context, repository, tag string) (wasMarked bool, _ error) {
	entries := slices.DeleteFunc(l.withPrefix(repository+":"+tag+"@", MaxMarks), func(e format.ListEntry) bool { return markOf(e).IsRemoved })
	return len(entries) > 0, l.drop(ctx, entries)
}

func (l *List) drop(ctx context.Context, entries []format.ListEntry) error {
	for batch := range slices.Chunk(entries, db.MaxAppendEntries) {
		var drops []format.ListEntry
		for _, e := range batch {
			drops = append(drops, format.Drop(e.Name, e.Timestamp))
		}
		if err := l.store.Records().Append(ctx, db.WithdrawnList, drops...); err != nil {
			return err
		}
	}
	return nil
}

// Current returns the marks whose images can still be saved, the oldest first.
func (l *List) Current(ctx context.Context) ([]Mark, error) {
	current, _, err := l.examine(ctx)
	return current, err
}

// Protected returns the first MaxProtected vanished images, which are named without their tags.
func (l *List) Protected(ctx context.Context) (map[images.ImageRef]bool, error) {
	marks, err := l.Current(ctx)
	protected := make(map[images.ImageRef]bool)
	for _, m := range marks {
		if !m.IsRemoved && len(protected) < MaxProtected {
			protected[images.ImageRef{Repository: m.Image.Repository, Digest: m.Image.Digest}] = true
		}
	}
	return protected, err
}

// Prune removes the marks that can no longer count.
func (l *List) Prune(ctx context.Context) error {
	_, over, err := l.examine(ctx)
	if err != nil {
		return err
	}
	return l.drop(ctx, over)
}

// examine sorts the marks. That of a vanished tag is in neither result while its image is deleted
// but restorable, as after a block.
func (l *List) examine(ctx context.Context) (current []Mark, over []format.ListEntry, _ error) {
	byAge := func(a, b format.ListEntry) int { return cmp.Compare(a.Timestamp, b.Timestamp) }
	for _, e := range slices.SortedStableFunc(l.entries.All(), byAge) {
		m := markOf(e)
		var isCached bool
		until, err := l.store.RestorableUntil(ctx, m.Image.Repository, m.Image.Digest)
		if err == nil && !m.IsRemoved {
			isCached, err = l.isCached(ctx, m.Image)
		}
		isRestorable := until.After(l.store.Now())
		switch {
		case kv.IsDamage(err): // The store has reported the damage.
		case err != nil:
			return nil, nil, err
		case isCached:
			current = append(current, m)
		case !isRestorable:
			over = append(over, e)
		case m.IsRemoved:
			m.RestorableUntil = until
			current = append(current, m)
		}
	}
	return current, over, nil
}

// isCached reports whether an image's tag still points to it, and it has not become a local one.
func (l *List) isCached(ctx context.Context, image images.ImageRef) (bool, error) {
	cached, err := l.store.Tagged(ctx, image.Repository, image.Tag)
	if errors.Is(err, images.ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	isPushed := l.hasPushes && cached.Origin == ""
	return cached.Digest == image.Digest && !isPushed, nil
}
