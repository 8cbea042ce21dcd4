package contents

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// repository holds the manifests and tags of one repository, as of the last scan.
type repository struct {
	name string
	// fingerprint identifies the state of the repository's lists of manifests and tags at the time
	// when the items were read. It is empty if any item has to be read again.
	fingerprint     string
	tags, manifests []*item // ordered by name
}

func byName(a, b *item) int { return strings.Compare(a.name, b.name) }

func find(items []*item, name string) *item {
	if i, ok := slices.BinarySearchFunc(items, name, func(it *item, name string) int { return strings.Compare(it.name, name) }); ok {
		return items[i]
	}
	return nil
}

// cursor finds items in a slice that is ordered by name, if the names are requested in that order.
type cursor []*item

func (c *cursor) seek(name string) *item {
	for len(*c) > 0 && (*c)[0].name <= name {
		it := (*c)[0]
		*c = (*c)[1:]
		if it.name == name {
			return it
		}
	}
	return nil
}

var stampSeed = maphash.MakeSeed()

// stamp returns the value for item.stamp, which is a hash of the list entry e. The next scan skips
// the entry's record if the hash is unchanged.
//
// A push writes the list entry before the record, so the record that this scan has read (rec) may
// be nil or outdated. In that case, stamp returns 0, which makes the next scan read it again.
func stamp(e *format.ListEntry, rec *format.Record) uint64 {
	if db.Pending(e, rec) {
		return 0
	}
	return hashEntry(e)
}

func hashEntry(e *format.ListEntry) uint64 {
	var buffer [128]byte
	return maphash.Bytes(stampSeed, e.Append(buffer[:0])) | 1
}

// repositoryScan is the state of scanning one repository.
type repositoryScan struct {
	*Table
	oldTags, oldManifests cursor
	next                  *repository
	// unlisted holds, by name, the manifests that a tag or an index points to, but that were
	// deleted during the scan. They can still be backed up, because the content of a deleted
	// manifest stays readable during the restore period.
	unlisted     map[string]*item
	firstProblem int // the index of this repository's first entry in Table.problems
}

// scanRepository updates r. It reads the tags before the list of manifests. A push writes the
// manifest before the tag, so the scan sees the manifest of every tag that it has read.
func (c *Table) scanRepository(ctx context.Context, r *repository) error {
	s := repositoryScan{
		Table: c, oldTags: r.tags, oldManifests: r.manifests, next: &repository{name: r.name},
		unlisted: make(map[string]*item), firstProblem: len(c.problems),
	}
	records := c.store.DB().Records()
	tags, err := records.List(ctx, db.TagsList(r.name))
	if err != nil {
		return err
	}
	// Include deleted tags, because an immutability rule may still pin them to a digest.
	for e := range tags.WithTombstones() {
		if err := s.addTag(ctx, &e); err != nil {
			return err
		}
	}
	manifests, err := records.List(ctx, db.ManifestsList(r.name))
	if err != nil {
		return err
	}
	for e := range manifests.All() {
		if err := s.addManifest(ctx, &e); err != nil {
			return err
		}
	}
	if tags.Damaged() || manifests.Damaged() {
		s.report(images.Problem{Reason: "its lists are damaged; run repair"})
	}
	if err := s.addUnlisted(ctx); err != nil {
		return err
	}
	*r = *s.next
	unsettled := func(it *item) bool { return it.stamp == 0 }
	if len(c.problems) == s.firstProblem && !slices.ContainsFunc(r.tags, unsettled) && !slices.ContainsFunc(r.manifests, unsettled) {
		r.fingerprint = images.Fingerprint(manifests, tags)
	}
	return nil
}

func (s *repositoryScan) report(p images.Problem) {
	p.Repository = s.next.name
	if !slices.Contains(s.problems[s.firstProblem:], p) {
		s.problems = append(s.problems, p)
	}
}

func (s *repositoryScan) addTag(ctx context.Context, e *format.ListEntry) (err error) {
	it := s.oldTags.seek(e.Name)
	if it == nil || it.stamp != hashEntry(e) {
		if it, err = s.readTag(ctx, e); images.IsLost(err) || errors.Is(err, ErrLost) {
			s.report(images.Problem{Tag: e.Name, Reason: "the tag is damaged; run fsck, and push the tag again"})
			return nil
		}
	}
	s.next.tags = append(s.next.tags, it)
	return err
}

func (s *repositoryScan) readTag(ctx context.Context, e *format.ListEntry) (*item, error) {
	tag, err := s.store.DB().ReadTag(ctx, s.next.name, e.Name)
	if err != nil {
		return nil, err
	}
	if db.Damaged(tag.Record) && !e.Dropped() {
		return nil, ErrLost
	}
	pinned, err := s.store.DB().Records().Decided(ctx, db.BallotKey(s.next.name, e.Name))
	if err != nil {
		return nil, err
	}
	it := &item{name: e.Name, stamp: stamp(e, tag.Record)}
	line := &statefile.Tag{Repository: s.next.name, Name: e.Name, Immutable: digest.Digest(pinned)}
	states := append([]images.TagChange{tag.TagChange}, tag.History...)
	switch {
	case tag.Digest == "":
		line.Deleted, err = s.historyOfDeleted(ctx, states)
	case !e.Dropped():
		line.States = states
		it.needs = []string{db.PackDigest(tag.Digest)}
	}
	if err == nil && (line.States != nil || line.Deleted != nil) {
		line.TagTimes, err = s.store.TagTimes(ctx, s.next.name, tag, *e)
	}
	if err != nil || line.States == nil && line.Deleted == nil && line.Immutable == "" {
		return it, err
	}
	if line.States != nil || line.Deleted != nil {
		it.changed = tag.Set.Unix()
	}
	return it, s.setLine(it, s.next.name, statefile.Line{Tag: line})
}

// historyOfDeleted returns the history of a deleted tag if the tag once pointed to a pushed image
// that still exists, and nil otherwise. Retention and undelete need that history. Other deleted
// tags are not backed up, to keep the backup small.
func (s *repositoryScan) historyOfDeleted(ctx context.Context, states []images.TagChange) ([]images.TagChange, error) {
	for _, state := range states {
		if state.Digest == "" {
			continue
		}
		rec, err := s.store.DB().Records().Read(ctx, db.ManifestKey(s.next.name, state.Digest))
		if err != nil && !images.IsLost(err) {
			return nil, err
		}
		if db.Visible(rec) && !isMirrored(state.Digest, rec) {
			return states, nil
		}
	}
	return nil, nil
}

func (s *repositoryScan) addManifest(ctx context.Context, e *format.ListEntry) error {
	if it := s.oldManifests.seek(e.Name); it != nil && it.stamp == hashEntry(e) {
		s.next.manifests = append(s.next.manifests, it)
		return nil
	}
	d, err := db.UnpackDigest(e.Name)
	if err != nil {
		return nil // Skip an entry that only a newer release can decode.
	}
	it, err := s.readManifest(ctx, d, e)
	s.next.manifests = append(s.next.manifests, it)
	return err
}

// readManifest reads a manifest's record, passes the manifest's blobs to Options.Need, and returns
// the manifest as an item. e is the manifest's entry in the repository's list of manifests,
// or nil if the list lacks it.
func (s *repositoryScan) readManifest(ctx context.Context, d digest.Digest, e *format.ListEntry) (*item, error) {
	it := &item{name: db.PackDigest(d)}
	rec, err := s.store.DB().Records().Read(ctx, db.ManifestKey(s.next.name, d))
	var line *statefile.Manifest
	var sizes []int64
	if err == nil && (e == nil || !db.Restorable(rec)) {
		line, sizes, err = s.describe(ctx, s.next.name, d, rec)
	}
	if images.IsLost(err) || errors.Is(err, ErrLost) {
		s.report(images.Problem{Digest: d, Reason: "the manifest is damaged; run fsck --repair, and then push the image again, or delete it"})
		return it, nil
	}
	it.mirrored = isMirrored(d, rec)
	if e != nil {
		it.name = e.Name // Share the memory of the cached list.
		it.stamp = stamp(e, rec)
	}
	if line == nil || err != nil {
		return it, err
	}
	for i, blob := range line.Blobs {
		if err := s.opt.Need(ctx, blob, sizes[i]); errors.Is(err, ErrLost) {
			remedy := "run fsck --digests --repair, and then push the image again, or delete it"
			if errors.Is(err, ErrObjectLost) {
				remedy = `copy the object back, and run "bucket sync"; if there is no copy, push the image again, or delete it`
			}
			s.report(images.Problem{Digest: d, Reason: fmt.Sprintf("its blob %s is %v; %s", blob, err, remedy)})
			it.stamp = 0
		} else if err != nil {
			return nil, err
		}
	}
	err = s.setLine(it, s.next.name, statefile.Line{Manifest: line})
	times := line.ManifestTimes
	it.times = &times
	it.changed = times.Pushed.Unix()
	it.line = nil
	for _, child := range line.Children {
		it.needs = append(it.needs, db.PackDigest(child))
	}
	return it, err
}

// addUnlisted adds the manifests that tags and indexes point to, but that were missing from the
// repository's list of manifests.
func (s *repositoryScan) addUnlisted(ctx context.Context) error {
	queue := slices.Concat(s.next.tags, s.next.manifests)
	for i := 0; i < len(queue); i++ {
		for n, name := range queue[i].needs {
			it := find(s.next.manifests, name)
			if it == nil || it.size == 0 && !it.mirrored {
				it, queue[i].stamp = s.unlisted[name], 0
			}
			if it == nil {
				var err error
				if it, err = s.readUnlisted(ctx, name); err != nil {
					return err
				}
				s.unlisted[name], queue = it, append(queue, it)
			}
			queue[i].needs[n] = it.name // The name is equal, and its memory is now shared.
			if isTag := i < len(s.next.tags); isTag {
				queue[i].mirrored = it.mirrored
			}
		}
	}
	if len(s.unlisted) == 0 {
		return nil
	}
	s.next.manifests = slices.DeleteFunc(s.next.manifests, func(it *item) bool { return s.unlisted[it.name] != nil })
	for _, it := range s.unlisted {
		s.next.manifests = append(s.next.manifests, it)
	}
	slices.SortFunc(s.next.manifests, byName)
	return nil
}

func (s *repositoryScan) readUnlisted(ctx context.Context, name string) (*item, error) {
	d, err := db.UnpackDigest(name)
	if err != nil {
		return nil, err
	}
	it, err := s.readManifest(ctx, d, nil)
	reported := slices.ContainsFunc(s.problems[s.firstProblem:], func(p images.Problem) bool { return p.Digest == d })
	if err == nil && it.size == 0 && !it.mirrored && !reported {
		s.report(images.Problem{Digest: d, Reason: "a tag or an index points to this missing manifest; run fsck --repair"})
	}
	return it, err
}
