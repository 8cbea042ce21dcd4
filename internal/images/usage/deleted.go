package usage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// DeletedImage describes one deletion that Undelete can reverse: a manifest with its tags, a single
// tag, or an entire repository. It can also describe a cleanup, which untagged.Restore reverses.
type DeletedImage struct {
	Repository string
	Digest     digest.Digest // "" for a whole repository, and for a cleanup
	Cleanup    string        // the ID of a cleanup, or ""
	// Tags lists the deleted tags. For a deleted manifest, it also includes the tags that the same
	// user had deleted shortly before (see maxTagLead).
	Tags      []string
	Manifests int // 0 if only a tag was deleted
	Deleted   time.Time
	By        string    // the user who deleted it; "" if unknown
	Until     time.Time // the deletion can be reversed at least until this time
}

// maxTagLead lets Deleted combine two deletions. If a user deletes a tag, and deletes the tag's
// image less than maxTagLead later, Deleted reports both as one DeletedImage.
const maxTagLead = time.Minute

// maxConcurrentManifests limits how many manifests Deleted examines at the same time.
const maxConcurrentManifests = 4

// Deleted returns up to limit deletions that can still be reversed, newest first. It omits the
// blocked images, and the children and attachments that are restored together with a deleted
// image. It reads the record of every manifest that was pushed or
// deleted recently.
func (c *Reporter) Deleted(ctx context.Context, limit int) ([]DeletedImage, error) {
	list, err := c.DeletedIn(ctx, func(string) bool { return true })
	return list[:min(len(list), limit)], err
}

// DeletedIn is like Deleted, but has no limit, and reads only the selected repositories.
func (c *Reporter) DeletedIn(ctx context.Context, isSelected func(repository string) bool) ([]DeletedImage, error) {
	blocks, err := c.images.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	f := &deletedFinder{
		Reporter: c, blocks: blocks, restoredWith: make(map[string][]string), removals: make(map[string]*db.Removal), listed: make(map[string]bool),
	}
	seen := make(map[string]bool)
	isNew := func(review db.Review) bool {
		if !isSelected(review.Repository) {
			return false
		}
		key := db.ManifestKey(review.Repository, review.Digest)
		known := seen[key]
		seen[key] = true
		return !known
	}
	err = c.collector.EachPendingBatch(ctx, []db.ReviewKind{db.ReviewManifest}, isNew, func(reviews []db.Review) error {
		return f.checkManifests(ctx, reviews)
	})
	if err != nil {
		return nil, err
	}
	runs, err := running.Read(ctx, c.images)
	if err != nil {
		return nil, err
	}
	list := f.result()
	for i, d := range list {
		if list[i].Until, err = runs.RestorableUntil(ctx, d.Repository, d.Digest, d.Until); err != nil {
			return nil, err
		}
	}
	list = joinCleanups(list)
	slices.SortFunc(list, func(a, b DeletedImage) int {
		return cmp.Or(b.Deleted.Compare(a.Deleted), strings.Compare(a.Repository, b.Repository), strings.Compare(string(a.Digest), string(b.Digest)))
	})
	return list, nil
}

// joinCleanups replaces the images of each cleanup with one entry.
func joinCleanups(deleted []DeletedImage) (joined []DeletedImage) {
	slices.SortFunc(deleted, func(a, b DeletedImage) int { return a.Deleted.Compare(b.Deleted) })
	positions := make(map[[2]string]int)
	for _, d := range deleted {
		if d.Cleanup != "" {
			key := [2]string{d.Repository, d.Cleanup}
			if i, known := positions[key]; known {
				joined[i].Manifests++
				continue
			}
			positions[key] = len(joined)
			d.Digest = ""
		}
		joined = append(joined, d)
	}
	return joined
}

// deletedFinder collects the result of Deleted.
type deletedFinder struct {
	*Reporter
	blocks *denylist.List

	mu      sync.Mutex
	deleted []DeletedImage
	// restoredWith maps the key of a child manifest or a referrer to the keys of its parents: the
	// indexes that list it, and its subject. Undeleting a parent also restores the child or
	// referrer.
	restoredWith map[string][]string
	removals     map[string]*db.Removal // caches removalOf
	listed       map[string]bool        // the removed repositories that are in the result
}

// result returns the deletions that were found. It omits an untagged manifest whose parent (an
// index or its subject) was deleted too, because undeleting the parent also restores that manifest.
func (f *deletedFinder) result() []DeletedImage {
	deleted := make(map[string]bool)
	for _, d := range f.deleted {
		deleted[db.ManifestKey(d.Repository, d.Digest)] = true
	}
	return slices.DeleteFunc(f.deleted, func(d DeletedImage) bool {
		return len(d.Tags) == 0 && slices.ContainsFunc(f.restoredWith[db.ManifestKey(d.Repository, d.Digest)], func(key string) bool { return deleted[key] })
	})
}

// checkManifests finds the deleted manifests and tags in a batch of garbage collection reviews.
// Nearly all manifests are live and have all their tags, which a few reads show for the whole
// batch.
func (f *deletedFinder) checkManifests(ctx context.Context, reviews []db.Review) error {
	keys := make([]string, len(reviews))
	for i, review := range reviews {
		keys[i] = db.ManifestKey(review.Repository, review.Digest)
	}
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentManifests)
	var live []db.Review
	err := f.records.EachRecord(running, keys, func(i int, rec *format.Record) error {
		if db.Visible(rec) {
			live = append(live, reviews[i])
		} else if db.Restorable(rec) {
			g.Go(func() error { return f.checkDeleted(running, reviews[i].Repository, reviews[i].Digest, rec) })
		}
		return nil
	})
	for i, tagsExist := range f.db.AllTagsExist(running, live) {
		if !tagsExist {
			g.Go(func() error {
				ctx, release := store.AsWorker(running)
				defer release()
				return f.findDeletedTags(ctx, live[i].Repository, live[i].Digest, nil)
			})
		}
	}
	return cmp.Or(g.Wait(), err)
}

// checkDeleted adds the restorable manifest d and its tags to the result. rec is its record.
func (f *deletedFinder) checkDeleted(ctx context.Context, repository string, d digest.Digest, rec *format.Record) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	removal, err := f.removalOf(ctx, repository)
	if err != nil {
		return err
	}
	if removal.Includes(rec) && f.isListed(repository) {
		return nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return err
	}
	isBlocked, err := f.needsBlocked(ctx, repository, m)
	if err != nil {
		return err
	}
	if isBlocked {
		return nil
	}
	if removal.Includes(rec) {
		return f.addRemoval(ctx, repository, removal)
	}
	one := DeletedImage{Repository: repository, Digest: d, Manifests: 1, Deleted: rec.Mtime.Time(), Until: f.db.RestorableUntil(rec)}
	if one.Tags, err = f.images.DeletedTags(ctx, repository, d); err != nil {
		return err
	}
	hadDigestTag := slices.Contains(one.Tags, images.DigestTag(d))
	one.Tags = slices.DeleteFunc(one.Tags, func(tag string) bool { return images.AttachedTo(tag) != "" })
	if len(one.Tags) > 0 {
		t, err := f.db.ReadTag(ctx, repository, one.Tags[0])
		if err != nil {
			return err
		}
		one.By = t.By
	}
	if err := f.findDeletedTags(ctx, repository, d, &one); err != nil {
		return err
	}
	if len(one.Tags) == 0 {
		one.Cleanup, one.By = untagged.CleanupOf(rec)
	}
	if hadDigestTag && len(one.Tags) == 0 && one.Cleanup == "" {
		t, err := f.db.ReadTag(ctx, repository, images.DigestTag(d))
		if err != nil {
			return err
		}
		if before, _ := t.DeletedWith(d, rec); before == d { // It was the image's only name.
			one.Tags = []string{t.Name}
			one.By = t.By
		}
	}
	parts, err := f.related(ctx, repository, d, rec)
	if err != nil {
		return err
	}
	key := db.ManifestKey(repository, d)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.deleted = append(f.deleted, one)
	for _, part := range parts.children {
		f.restoredWith[part] = append(f.restoredWith[part], key)
	}
	if parts.subject != "" {
		f.restoredWith[key] = append(f.restoredWith[key], parts.subject)
	}
	return nil
}

// findDeletedTags adds the deleted tags of the manifest d to the result. If the manifest is deleted
// too, deletedImage describes that deletion; otherwise it is nil. A tag that the same user deleted
// shortly before the manifest is added to deletedImage.Tags instead of being listed separately.
func (f *deletedFinder) findDeletedTags(ctx context.Context, repository string, d digest.Digest, deletedImage *DeletedImage) error {
	names, err := f.db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return err
	}
	for _, name := range names {
		t, err := f.db.ReadTag(ctx, repository, name)
		if err != nil {
			return err
		}
		until := t.Set.Add(f.opt.Grace)
		if t.Digest != "" || len(t.History) == 0 || t.History[0].Digest != d || images.AttachedTo(name) != "" || !until.After(f.opt.Now()) {
			continue
		}
		if deletedImage != nil {
			if slices.Contains(deletedImage.Tags, name) {
				continue
			}
			if t.By == deletedImage.By && deletedImage.Deleted.Sub(t.Set) < maxTagLead {
				deletedImage.Tags = append(deletedImage.Tags, name)
				slices.Sort(deletedImage.Tags)
				continue
			}
		}
		f.mu.Lock()
		f.deleted = append(f.deleted, DeletedImage{Repository: repository, Digest: d, Tags: []string{name}, Deleted: t.Set, By: t.By, Until: until})
		f.mu.Unlock()
	}
	return nil
}

// removalOf returns the latest removal of a repository, or nil.
func (f *deletedFinder) removalOf(ctx context.Context, repository string) (*db.Removal, error) {
	f.mu.Lock()
	removal, isKnown := f.removals[repository]
	f.mu.Unlock()
	if isKnown {
		return removal, nil
	}
	removal, err := f.db.ReadRemoval(ctx, repository)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.removals[repository] = removal
	return removal, nil
}

func (f *deletedFinder) isListed(repository string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.listed[repository]
}

// addRemoval adds a removed repository to the result, once, in place of its manifests.
func (f *deletedFinder) addRemoval(ctx context.Context, repository string, removal *db.Removal) error {
	manifests, err := f.records.List(ctx, removal.ManifestsList(repository))
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.listed[repository] {
		f.listed[repository] = true
		f.deleted = append(f.deleted, DeletedImage{
			Repository: repository, Manifests: manifests.Len(), Deleted: removal.Started, By: removal.By, Until: removal.Started.Add(f.opt.Grace),
		})
	}
	return nil
}

// relatedManifests holds the record keys of a manifest's children and of its subject. An undelete
// of the manifest also restores the children, and an undelete of the subject also restores the
// manifest.
type relatedManifests struct {
	children []string
	subject  string
}

func (f *deletedFinder) related(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (p relatedManifests, err error) {
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return p, err
	}
	if m.Subject != "" {
		p.subject = db.ManifestKey(repository, m.Subject)
	}
	content, err := f.db.Content(ctx, rec)
	if err != nil {
		return p, err
	}
	doc, err := f.db.ParseManifest(content, m.MediaType)
	if err != nil {
		return p, nil //nolint:nilerr // An earlier release accepted this unparsable manifest; list no children.
	}
	for _, r := range doc.References {
		if r.Child {
			p.children = append(p.children, db.ManifestKey(repository, r.Digest))
		}
	}
	return p, nil
}

// needsBlocked reports whether an undelete refuses a deleted manifest, because a block covers it,
// or covers a deleted platform that it would have to restore.
func (f *deletedFinder) needsBlocked(ctx context.Context, repository string, described *db.Manifest) (bool, error) {
	e, err := f.images.Judge(f.blocks).OfDigest(ctx, f.blocks.PlaceOf(repository, described), described.Digest)
	if err != nil {
		return false, err
	}
	if e != nil || f.blocks.IsEmpty() || !db.IsIndex(described.MediaType) {
		return e != nil, nil
	}
	_, err = f.images.Undelete(ctx, images.Undelete{Repository: repository, Digest: described.Digest, DryRun: true})
	if images.IsUnavailable(err) {
		return false, err
	}
	return errors.Is(err, images.ErrBlocked), nil
}
