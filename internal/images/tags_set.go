package images

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// SetTag describes the last time that a tag was set, even if the tag has been deleted since. Its
// times are those of the storage's clock.
type SetTag struct {
	Name      string
	Digest    digest.Digest
	MediaType string // "" if the manifest is gone or damaged
	Size      int64
	By        string // the user who has pointed the tag at Digest

	Moved   time.Time // when the tag was pointed at Digest
	Changed time.Time // like Moved, but a repeated push advances it
	Pushed  time.Time // see Store.LastPush; it is never after Changed

	IsDeleted    bool
	IsServed     bool // the tag and its manifest exist, and no block covers the manifest
	IsRepeated   bool // a client, who need not be By, has pushed the tag again
	IsImported   bool // an import has brought the tag, and no client has pushed it since
	IsUnreported bool // see PutManifest.Unreported
}

// TagsSetAfter returns the tags of a repository that were set, pushed again, or restored after a
// time of the storage's clock. It adds the tags with the given names, if they were ever set.
//
// It includes deleted tags, but can miss one whose last push was conditional or changed nothing,
// because the deletion replaces the list entry that has the time of such a push.
func (s *Store) TagsSetAfter(ctx context.Context, repository string, after time.Time, also ...string) ([]*SetTag, error) {
	list, err := s.records.List(ctx, db.TagsList(repository))
	if err != nil {
		return nil, err
	}
	also = slices.Sorted(slices.Values(also))
	names := slices.Clone(also)
	for e := range list.WithTombstones() {
		if db.Announced(&e).Time().After(after) {
			names = append(names, e.Name)
		}
	}
	slices.Sort(names)
	var all []*SetTag
	for batch := range slices.Chunk(slices.Compact(names), announceBatch) {
		tags, err := s.readSetTags(ctx, repository, list, batch)
		if err != nil {
			return nil, err
		}
		all = append(all, tags...)
	}
	all = slices.DeleteFunc(all, func(t *SetTag) bool {
		_, isNamed := slices.BinarySearch(also, t.Name)
		return !isNamed && !t.Changed.After(after)
	})
	return all, s.describeTargets(ctx, repository, all)
}

// readSetTags leaves out the fields that depend on the manifests. list is the tag list.
func (s *Store) readSetTags(ctx context.Context, repository string, list *store.List, names []string) ([]*SetTag, error) {
	read, err := s.ReadTags(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	var states []*db.Tag
	var tags []*SetTag
	for _, now := range read {
		t := beforeDeletion(now)
		if t == nil {
			continue
		}
		tag := &SetTag{Name: t.Name, Digest: t.Digest, By: t.By, Moved: t.Set, Changed: t.Set, IsDeleted: now.Digest == ""}
		// A pending entry may belong to a push that has failed.
		if e, ok := list.Get(t.Name); ok && !tag.IsDeleted && !db.Pending(&e, now.Record) {
			tag.Changed = max(timestampOf(t.Set), db.Announced(&e)).Time()
		}
		states = append(states, t)
		tags = append(tags, tag)
	}
	pushes, err := s.LastPushes(ctx, repository, states)
	if err != nil {
		return nil, err
	}
	for i, tag := range tags {
		tag.Pushed = slices.MinFunc([]time.Time{pushes[i], tag.Changed}, time.Time.Compare)
		tag.IsRepeated = tag.Pushed.After(tag.Moved) && !IsFollowActor(tag.By) // A source's clock may be ahead.
		tag.IsImported = states[i].Pusher() == db.ByImport && !tag.IsRepeated
		tag.IsUnreported = states[i].Unreported
	}
	return tags, nil
}

// beforeDeletion returns the last state in which a tag has existed, or nil.
func beforeDeletion(t *db.Tag) *db.Tag {
	if t.Digest != "" {
		return t
	}
	i := slices.IndexFunc(t.History, func(c db.TagChange) bool { return c.Digest != "" })
	if i < 0 {
		return nil
	}
	return &db.Tag{Name: t.Name, TagChange: t.History[i], History: t.History[i+1:]}
}

// describeTargets fills in the fields that depend on the tags' manifests.
func (s *Store) describeTargets(ctx context.Context, repository string, tags []*SetTag) error {
	for batch := range slices.Chunk(tags, announceBatch) {
		keys := make([]string, len(batch))
		for i, t := range batch {
			keys[i] = db.ManifestKey(repository, t.Digest)
		}
		err := s.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error { return s.describeTarget(ctx, repository, batch[i], rec) })
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) describeTarget(ctx context.Context, repository string, t *SetTag, rec *format.Record) error {
	if !db.Visible(rec) && !db.Restorable(rec) {
		return nil
	}
	m, err := db.DescribeManifest(t.Digest, rec)
	if err != nil {
		return err
	}
	t.MediaType = m.MediaType
	t.Size = m.Size
	if t.IsDeleted {
		return nil
	}
	m.Content, err = s.db.Content(ctx, rec)
	if kv.IsDamage(err) {
		return nil
	}
	t.IsServed = err == nil && !s.isBlocked(ctx, repository, t.Name, m)
	return err
}

func (s *Store) isBlocked(ctx context.Context, repository, tag string, m *Manifest) bool {
	l := s.Denylist(ctx)
	place := l.PlaceOf(repository, m)
	place.Tag = tag
	e, err := s.Judge(l).OfManifest(ctx, place, m)
	return e != nil || err != nil // A pull fails in both cases.
}
