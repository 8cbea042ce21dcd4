package images

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Overview is a summary of a repository. It is computed from the repository's lists of tags and
// manifests. It reads more only after a restore, and for digest tags.
type Overview struct {
	Tags, Manifests int
	Newest          string    // the tag that was set most recently; "" if there is none
	Pushed          time.Time // when a tag or a manifest was last pushed; restoring a tag does not count
	// Pulled is the time of the last pull, or zero if that is unknown. It may be up to a day too
	// early, because only one pull a day is recorded.
	Pulled time.Time
}

// lastManifestPush returns when the newest of the listed manifests was pushed. A restore renews a
// manifest's entry, so that only its record has the time of the push.
func (s *Store) lastManifestPush(ctx context.Context, repository string, manifests *store.List, mayBeRestored bool) time.Time {
	var newest format.ListEntry
	for e := range manifests.All() {
		if e.Timestamp > newest.Timestamp {
			newest = e
		}
	}
	if d, err := db.UnpackDigest(newest.Name); err == nil && mayBeRestored {
		if m, err := s.Manifest(ctx, repository, d); err == nil { // Otherwise, the entry's time will do.
			return m.Pushed
		}
	}
	return newest.Timestamp.Time()
}

// Overview returns the overview of a repository. It fails with ErrNameUnknown if the repository
// does not exist.
func (s *Store) Overview(ctx context.Context, repository string) (o Overview, err error) {
	manifests, tags, err := s.db.Lists(ctx, repository)
	if err != nil {
		return o, err
	}
	only, err := s.onlyNamesIn(ctx, repository, tags)
	if err != nil {
		return o, err
	}
	o.Tags = only.countShown(tags)
	o.Manifests = manifests.Len()
	if tags.Len()+manifests.Len() == 0 {
		return o, fmt.Errorf("%s: %w", repository, ErrNameUnknown)
	}
	pulled, err := s.PullTimes(ctx, repository)
	if err != nil {
		return o, err
	}
	var newest format.Timestamp
	isNewestRestored := false
	for e := range tags.All() {
		// The entry of a conditional push has a timestamp far in the past.
		pushed := db.TagSet(e)
		set := max(e.Timestamp, timestampOf(pushed))
		if !only.Shows(e.Name) {
			continue
		}
		if set > newest {
			newest, o.Newest = set, e.Name
			isNewestRestored = pushed.Before(e.Timestamp.Time())
		}
		if pushed.After(o.Pushed) {
			o.Pushed = pushed
		}
	}
	if pushed := s.lastManifestPush(ctx, repository, manifests, isNewestRestored); pushed.After(o.Pushed) {
		o.Pushed = pushed
	}
	o.Pulled = pulled.ofRepository()
	return o, nil
}

// TagEntry is one tag in the result of Store.TagList, with the time at which the tag was set.
type TagEntry struct {
	Name string
	Set  time.Time
}

// TagList lists all tags of a repository in byte order. It fails with ErrNameUnknown if the
// repository has neither manifests nor tags.
func (s *Store) TagList(ctx context.Context, repository string) ([]TagEntry, error) {
	manifests, tags, err := s.db.Lists(ctx, repository)
	if err != nil {
		return nil, err
	}
	if manifests.Len()+tags.Len() == 0 {
		return nil, fmt.Errorf("%s: %w", repository, ErrNameUnknown)
	}
	list := make([]TagEntry, 0, tags.Len())
	for e := range tags.All() {
		list = append(list, TagEntry{e.Name, db.TagSet(e)})
	}
	return list, nil
}

// ManifestBackrefs returns the manifests that refer to d; see db.DB.ManifestBackrefs.
func (s *Store) ManifestBackrefs(ctx context.Context, repository string, d digest.Digest) ([]digest.Digest, error) {
	return s.db.ManifestBackrefs(ctx, repository, d)
}

// Listed returns a function that reports whether the catalog has a repository. A deleted repository
// is not listed, although it keeps its blobs until they are collected.
func (s *Store) Listed(ctx context.Context) (func(repository string) bool, error) {
	catalog, err := s.records.SalvageList(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	return catalog.Has, nil
}

// Sharing describes the manifests and repositories that use a blob.
type Sharing struct {
	// Manifests counts the repository's manifests that refer to the blob, including deleted
	// manifests that can still be restored.
	Manifests    int
	Repositories []string // other repositories that have the blob and are visible to the caller
}

// Sharing reports how many manifests of the repository use the blob d, and which other repositories
// have the blob. It counts at most limit manifests, and examines at most limit repositories until
// it has found enough. Repositories for which maySee returns false do not affect the result.
func (s *Store) Sharing(ctx context.Context, repository string, d digest.Digest, limit, enough int, maySee func(repository string) bool) (sharing Sharing, err error) {
	backrefs, err := s.records.List(ctx, db.BackrefList(repository, d))
	if err != nil {
		return sharing, err
	}
	for e := range backrefs.All() {
		if _, tag, err := db.ParseBackref(e.Name); err == nil && tag == "" {
			sharing.Manifests++
		}
		if sharing.Manifests >= limit {
			break
		}
	}
	links, err := s.records.List(ctx, db.BlobBackrefList(d))
	if err != nil {
		return sharing, err
	}
	page, _ := links.Page("", limit, func(e format.ListEntry) bool { return e.Name != repository && maySee(e.Name) })
	names := make([]string, len(page))
	for i, e := range page {
		names[i] = e.Name
	}
	// Read each repository's link to the blob, to check that the repository still has the blob. A
	// back-reference does not prove that, because it outlives the link.
	for batch := range slices.Chunk(names, enough) {
		err = s.eachRecord(ctx, batch, func(name string) string { return db.LinkKey(name, d) }, func(name string, link *format.Record) error {
			if db.Visible(link) || db.Revivable(link) {
				sharing.Repositories = append(sharing.Repositories, name)
			}
			return nil
		})
		if err != nil || len(sharing.Repositories) >= enough {
			break
		}
	}
	return sharing, err
}
