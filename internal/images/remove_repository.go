package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// RemoveRepository is a request to remove a repository.
type RemoveRepository struct {
	Repository string
	DryRun     bool
	// Found, if not nil, is called for each removed manifest and tag, one at a time.
	Found func(RemovedItem)
}

// RemovedItem is a manifest or tag of a removed repository.
type RemovedItem struct {
	Tag    string // "" for a manifest
	Digest digest.Digest
	// MediaType, Subject, and Size are set for a manifest.
	MediaType string
	Subject   digest.Digest
	Size      int64
}

// RemovedRepository counts the manifests and tags that RemoveRepository has removed. After a dry
// run, it counts those that a real run would remove.
type RemovedRepository struct {
	Manifests, Tags int
	// Until is the time until which an undelete is guaranteed to be able to restore the repository.
	// It is zero in a dry run.
	Until time.Time
}

// writeRemoval stores the record that describes the removal of a repository, unless a later removal
// of the repository is already recorded.
func (s *Store) writeRemoval(ctx context.Context, repository string, r *db.Removal) error {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return s.db.Retry(ctx, "remove "+repository, func(ts format.Timestamp) error {
		old, err := s.records.Read(ctx, db.RemovalKey(repository))
		if err != nil {
			return err
		}
		if db.Visible(old) {
			if now, err := db.ParseRemoval(repository, old); err == nil && now.Started.After(r.Started) {
				return nil
			}
		}
		return s.records.Replace(ctx, &format.Record{State: format.StateLive, Mtime: ts, Name: db.RemovalKey(repository), Inline: b}, old)
	})
}

// RemoveRepository deletes all manifests and tags that existed when it began. Garbage collection
// removes the unreferenced blobs later, and Undelete can restore the repository. If a removal is
// interrupted, the next removal completes it, and an undelete restores what both have deleted.
//
// It fails with ErrNameUnknown if there is nothing to remove, and with *PolicyError or ErrRunning,
// before it deletes anything, if a rule refuses. It fails with *InUseError if a concurrent push
// needs one of the manifests; the caller can then retry.
func (g *Gate) RemoveRepository(ctx context.Context, request RemoveRepository) (removed RemovedRepository, err error) {
	if !request.DryRun {
		return g.removeRepository(ctx, request, maxConcurrentRemovals)
	}
	err = g.store.WithScratch(func(scratch *Store) error {
		removed, err = scratch.Gate(g.actor).removeRepository(ctx, request, 1) // a concurrency of 1 keeps the reported manifests in order
		return err
	})
	removed.Until = time.Time{}
	return removed, err
}

func (g *Gate) removeRepository(ctx context.Context, request RemoveRepository, concurrency int) (removed RemovedRepository, err error) {
	s := g.store
	if err := CheckRepository(request.Repository); err != nil {
		return removed, err
	}
	if err := g.CheckWritable(ctx, request.Repository); err != nil {
		return removed, err
	}
	ctx = kv.UseReserve(ctx)
	r := &remover{Store: s, gate: g, RemoveRepository: request, concurrency: concurrency, countedAttached: make(map[string]bool)}
	manifests, tags, err := s.db.Lists(ctx, r.Repository)
	if err != nil {
		return removed, err
	}
	r.listed = tags
	last, err := s.db.ReadRemoval(ctx, r.Repository)
	if err != nil {
		return removed, err
	}
	if manifests.Len() == 0 && tags.Len() == 0 && (last == nil || last.Ended != nil) {
		return removed, fmt.Errorf("%s: %w", r.Repository, ErrNameUnknown)
	}
	if err := r.checkImmutable(ctx, tags); err != nil {
		return removed, err
	}
	if err := g.checkRunning(ctx, ImageRef{Repository: r.Repository}); err != nil {
		return removed, err
	}
	r.startedAt = s.records.Now()
	r.removal = last
	if last == nil || last.Ended != nil || s.opt.Now().Sub(last.Started) > s.opt.Grace {
		r.removal = &db.Removal{Started: r.startedAt.Time(), By: g.actor.Name}
	}
	// Schedule a garbage collection task (a db.Review) before writing the removal's record. Only
	// that task ever deletes the record, so in the opposite order, a crash between the two steps
	// would leave the record forever.
	nctx, cancel := s.db.Detach(ctx)
	defer cancel()
	if err := s.db.ScheduleReviews(nctx, r.startedAt, db.Review{Kind: db.ReviewRemoval, Repository: r.Repository, Name: r.removal.ID()}); err != nil {
		return removed, err
	}
	if err := s.writeRemoval(ctx, r.Repository, r.removal); err != nil {
		return removed, err
	}
	if err := r.run(ctx); err != nil {
		return r.result, err
	}
	ended := s.records.Now().Time()
	r.removal.Ended = &ended
	r.result.Until = ended.Add(s.opt.Grace)
	return r.result, s.writeRemoval(ctx, r.Repository, r.removal)
}

// checkImmutable returns a *PolicyError if one of the tags is immutable.
func (r *remover) checkImmutable(ctx context.Context, tags *store.List) error {
	for e := range tags.All() {
		if !r.Immutable(r.Repository, e.Name) {
			continue
		}
		t, err := r.db.ReadTag(ctx, r.Repository, e.Name)
		if err == nil && t.Digest != "" {
			err = r.gate.checkDeletable(ctx, r.Repository, t.Name, t.Digest)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// remover holds the state of a running RemoveRepository.
type remover struct {
	*Store
	RemoveRepository
	gate        *Gate
	concurrency int // how many manifests are deleted at the same time
	result      RemovedRepository
	removal     *db.Removal
	startedAt   format.Timestamp // content that is pushed after this time is kept
	listed      *store.List      // the tag list as it was when the removal began
	mu          sync.Mutex       // guards result and countedAttached, and serializes the calls of Found
	// countedAttached holds the attached tags that were already counted. Such a tag is found twice:
	// when the image that it is named after is deleted, and when the manifest that it points to is
	// deleted.
	countedAttached map[string]bool
}

const (
	// removePage is the number of manifests that the removal of a repository handles in one batch.
	removePage            = 500
	maxConcurrentRemovals = 16
)

// run deletes the manifests, indexes before their children, and then the remaining tags.
func (r *remover) run(ctx context.Context) error {
	if _, err := r.removeManifests(ctx, true); err != nil {
		return err
	}
	for {
		before := r.result.Manifests
		used, err := r.removeManifests(ctx, false)
		switch {
		case err != nil:
			return err
		case used == nil:
			return r.removeLeftoverTags(ctx)
		case r.result.Manifests == before:
			if err := r.removeUser(ctx, used); err != nil {
				return err
			}
		}
	}
}

// removeUser deletes the index that keeps a manifest, because a push that was interrupted may have
// stored that index without listing it. It returns used unless the index predates the removal.
func (r *remover) removeUser(ctx context.Context, used *InUseError) error {
	d := digest.Digest(used.User)
	if used.Pending || CheckDigest(d) != nil {
		return used
	}
	rec, err := r.records.Read(ctx, db.ManifestKey(r.Repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) || rec.Timestamp >= r.startedAt {
		return used
	}
	name := db.PackDigest(d)
	if err := r.records.Append(ctx, r.removal.ManifestsList(r.Repository), format.Add(name, r.startedAt)); err != nil {
		return err
	}
	err = r.removeManifest(ctx, format.Add(name, rec.Timestamp), false)
	if outer, ok := errors.AsType[*InUseError](err); ok {
		return r.removeUser(ctx, outer)
	}
	return err
}

// removeManifests deletes the manifests that were pushed before the removal began. If indexes is
// true, it deletes only indexes. If a manifest is still in use, for example by an index,
// removeManifests skips it, and returns that refusal as its first result.
func (r *remover) removeManifests(ctx context.Context, indexes bool) (used *InUseError, err error) {
	after := ""
	for {
		list, err := r.records.List(ctx, db.ManifestsList(r.Repository))
		if err != nil {
			return nil, err
		}
		page, more := list.Page(after, removePage, func(e format.ListEntry) bool { return e.Timestamp < r.startedAt })
		// Record which manifests this removal deletes, so that an undelete can restore them.
		taken := make([]format.ListEntry, 0, len(page))
		for _, e := range page {
			taken = append(taken, format.Add(e.Name, r.startedAt))
		}
		if err := r.records.Append(ctx, r.removal.ManifestsList(r.Repository), taken...); err != nil {
			return nil, err
		}
		g, gctx := errgroup.WithContext(ctx)
		g.SetLimit(r.concurrency)
		for _, e := range page {
			g.Go(func() error {
				err := r.removeManifest(gctx, e, indexes)
				if refusal, ok := errors.AsType[*InUseError](err); ok {
					r.mu.Lock()
					used = refusal
					r.mu.Unlock()
					return nil
				}
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return used, err
		}
		if !more {
			return used, nil
		}
		after = page[len(page)-1].Name
	}
}

// removeManifest deletes the manifest that the list entry e names. If indexes is true, it skips a
// manifest that is not an index.
func (r *remover) removeManifest(ctx context.Context, e format.ListEntry, indexes bool) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	d, err := db.UnpackDigest(e.Name)
	if err != nil {
		return nil //nolint:nilerr // skip an entry that only a newer release can decode
	}
	rec, err := r.records.Read(ctx, db.ManifestKey(r.Repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) && !db.Revivable(rec) {
		return r.unlistMissing(ctx, e, rec)
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return err
	}
	if indexes && !db.IsIndex(m.MediaType) {
		return nil
	}
	tags, err := r.deleteWithTags(ctx, d)
	switch {
	case errors.Is(err, ErrManifestUnknown): // deleted by another request
		return nil
	case err != nil:
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Manifests++
	for _, tag := range tags {
		if AttachedTo(tag.Tag) != "" {
			if r.countedAttached[tag.Tag] {
				continue
			}
			r.countedAttached[tag.Tag] = true
		}
		r.result.Tags++
		if r.Found != nil {
			r.Found(tag)
		}
	}
	if r.Found != nil {
		r.Found(RemovedItem{Digest: d, MediaType: m.MediaType, Subject: m.Subject, Size: m.Size})
	}
	return nil
}

// deleteWithTags deletes a manifest, and returns the tags that pointed to it and its attached tags.
func (r *remover) deleteWithTags(ctx context.Context, d digest.Digest) (tags []RemovedItem, err error) {
	attached, err := r.attachedTags(ctx, d)
	if err != nil {
		return nil, err
	}
	if err := r.gate.CheckWritable(ctx, r.Repository); err != nil {
		return nil, err
	}
	own := make(map[string]bool) // A retry passes the same tags again.
	image := &ManifestPermit{r.gate, db.Object{Repository: r.Repository, Digest: d}}
	err = image.deleteCurrent(ctx, usePins, func(tag string) error {
		own[tag] = true
		return nil
	})
	for _, name := range slices.Sorted(maps.Keys(own)) {
		tags = append(tags, RemovedItem{Tag: name, Digest: d})
	}
	return append(tags, attached...), err
}

// attachedTags returns the existing tags that are attached to a manifest.
func (r *remover) attachedTags(ctx context.Context, d digest.Digest) (tags []RemovedItem, err error) {
	for _, name := range AttachedTags(d) {
		if !r.listed.Has(name) {
			continue
		}
		t, err := r.db.ReadTag(ctx, r.Repository, name)
		if err != nil {
			return nil, err
		}
		if t.Digest != "" {
			tags = append(tags, RemovedItem{Tag: name, Digest: t.Digest})
		}
	}
	return tags, nil
}

// unlistMissing handles an entry in the list of manifests whose manifest does not exist. An
// interrupted deletion or push leaves such entries. It removes the entry, unless a push in progress
// may still write the manifest.
func (r *remover) unlistMissing(ctx context.Context, e format.ListEntry, rec *format.Record) error {
	if !db.Superseded(rec, e.Timestamp) && r.db.MayArrive(e.Timestamp) {
		return nil
	}
	return r.records.Append(ctx, db.ManifestsList(r.Repository), format.Drop(e.Name, e.Timestamp))
}

// removeLeftoverTags removes the remaining tags and their list entries, and then removes the
// repository from the catalog.
func (r *remover) removeLeftoverTags(ctx context.Context) error {
	after := ""
	for {
		list, err := r.records.List(ctx, db.TagsList(r.Repository))
		if err != nil {
			return err
		}
		page, more := list.Page(after, removePage, func(e format.ListEntry) bool { return db.Announced(&e) < r.startedAt })
		for _, e := range page {
			if err := r.removeLeftoverTag(ctx, e); err != nil {
				return err
			}
		}
		if !more {
			return r.db.RemoveIfEmpty(ctx, r.Repository)
		}
		after = page[len(page)-1].Name
	}
}

// removeLeftoverTag removes a tag that is still listed after the repository's manifests were
// deleted. That happens in two cases:
//
//   - The tag's manifest was kept, because it was pushed again during the removal. The tag is
//     deleted, unless it was set again too.
//   - An interrupted push has left a list entry without a tag. The entry is removed, unless the
//     push may still finish.
func (r *remover) removeLeftoverTag(ctx context.Context, e format.ListEntry) error {
	t, err := r.db.ReadTag(ctx, r.Repository, e.Name)
	if err != nil {
		return err
	}
	if t.Digest != "" {
		if t.Record.Timestamp > e.Timestamp {
			// The tag was set again after its list entry was read, so keep the tag.
			return nil
		}
		tag := &TagPermit{r.gate, r.Repository, e.Name}
		if err := tag.DeleteVersion(ctx, t); err != nil {
			return err
		}
		r.result.Tags++
		if r.Found != nil {
			r.Found(RemovedItem{Tag: e.Name, Digest: t.Digest})
		}
		return nil
	}
	if r.db.MayArrive(db.Announced(&e)) && db.Pending(&e, t.Record) {
		return nil
	}
	return r.db.RemoveTagName(ctx, r.Repository, e)
}
