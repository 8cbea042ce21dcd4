package mirrorcache

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// change appends entries to db.MirroredList, the list that holds the size and last use of each
// cached manifest and blob.
func (c *Cache) change(ctx context.Context, entries []format.ListEntry) error {
	slices.SortFunc(entries, func(a, b format.ListEntry) int { return cmp.Compare(b.Timestamp, a.Timestamp) })
	for some := range slices.Chunk(entries, db.MaxAppendEntries) {
		if err := c.records.Append(ctx, db.MirroredList, some...); err != nil {
			return err
		}
	}
	return nil
}

// pullPrecision is the resolution of the pull times in the list of cached content. An image may
// have been pulled up to this much later than the list says.
const pullPrecision = timescale.Hour / 60

// Pulled notes that a manifest was pulled. It does no I/O.
func (c *Cache) Pulled(repository string, d digest.Digest) {
	if c == nil {
		return
	}
	t := db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: d}
	name, ts := t.Entry(), c.records.Now()
	if e, ok := c.records.Known(db.MirroredList, name); ok && ts.Time().Sub(e.Timestamp.Time()) < pullPrecision {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.pulls[name]; ok || len(c.pulls) < maxCachePulls {
		c.pulls[name] = ts
	}
	loop.Wake(c.pulled)
}

// maxCachePulls limits the number of manifests whose pull times are buffered in memory until they
// are stored.
const maxCachePulls = 50_000

// storePulls writes the pull times that Pulled has buffered to the list of cached content
// (db.MirroredList). It first waits for any concurrent call, so that all earlier pulls are in the
// list when it succeeds.
func (c *Cache) storePulls(ctx context.Context) error {
	if err := c.storing.LockContext(ctx); err != nil {
		return err
	}
	defer c.storing.Unlock()
	c.mu.Lock()
	pulls := c.pulls
	c.pulls = make(map[string]format.Timestamp)
	c.mu.Unlock()
	if len(pulls) == 0 {
		return nil
	}
	list, err := c.records.List(ctx, db.MirroredList)
	entries := make([]format.ListEntry, 0, len(pulls))
	for name, ts := range pulls {
		// Update only the manifests that are in the list of cached content. Any other manifest was
		// pushed rather than mirrored, or has just been evicted.
		if e, ok := list.Get(name); ok && !e.Dropped() && e.Timestamp < ts {
			e.Timestamp = ts
			entries = append(entries, e)
		}
	}
	if err == nil {
		err = c.change(ctx, entries)
	}
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		for name, ts := range pulls {
			c.pulls[name] = max(c.pulls[name], ts)
		}
	}
	return err
}

// isMirrored reports whether a manifest or blob is stored as mirrored content, and so belongs in
// db.MirroredList. It also returns the timestamp of the manifest's or blob's record. A blob counts
// as mirrored if a mirrored image refers to it, or if no image does. It does not count if only
// pushed images refer to it.
func (c *Cache) isMirrored(ctx context.Context, t *db.QuotaItem) (ts format.Timestamp, is bool, err error) {
	rec, err := c.records.Read(ctx, t.Key())
	if err != nil {
		return 0, false, err
	}
	if rec == nil {
		return 0, false, nil
	}
	if t.Kind == db.ItemManifest {
		is, err = isMirrored(t.Digest, rec)
		return rec.Timestamp, is, err
	}
	if !db.Visible(rec) && !db.Revivable(rec) {
		return rec.Timestamp, false, nil
	}
	backrefs, err := c.records.List(ctx, db.BackrefList(t.Repository, t.Digest))
	if err != nil {
		return 0, false, err
	}
	pushed := false
	for e := range backrefs.ByAge() {
		d, tag, err := db.ParseBackref(e.Name)
		if err != nil || tag != "" || e.Dropped() {
			continue
		}
		user, err := c.records.Read(ctx, db.ManifestKey(t.Repository, d))
		if err != nil {
			return 0, false, err
		}
		is, err := isMirrored(d, user)
		if err != nil {
			return rec.Timestamp, is, err
		}
		if is {
			return rec.Timestamp, true, nil
		}
		pushed = pushed || db.Visible(user) || db.Restorable(user)
	}
	return rec.Timestamp, !pushed, nil
}

// isMirrored reports whether rec is the record of a manifest that was fetched from an upstream
// registry. A deleted manifest counts too, as long as it can be undeleted.
func isMirrored(d digest.Digest, rec *format.Record) (bool, error) {
	if !db.Visible(rec) && !db.Restorable(rec) {
		return false, nil
	}
	m, err := db.DescribeManifest(d, rec)
	return err == nil && m.Origin != "", err
}

const (
	// listInterval is how often the list of cached content (db.MirroredList) is reconciled with the
	// manifests and blobs that are actually stored.
	listInterval = 24 * timescale.Hour
	// listReads is the number of concurrent reads during a reconciliation.
	listReads = 8
)

// compare reconciles the list of cached content (db.MirroredList) with the manifests and blobs that
// are actually stored, at most once per listInterval. It adds entries for content that was
// imported, or was mirrored before the list existed. It removes the entries of deleted content and
// of downloads that never finished.
func (c *Cache) compare(ctx context.Context) error {
	list, err := c.records.List(ctx, db.MirroredList)
	if err != nil {
		return err
	}
	if list.Fence().Time().Add(listInterval).After(c.store.Now()) {
		return nil
	}
	ctx = store.IgnoreGaps(ctx) // The first comparison after the repair adds the rest.
	repositories, err := c.records.List(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(listReads)
	for e := range repositories.All() {
		if c.has(e.Name) {
			g.Go(func() error { return c.enter(gctx, list, e.Name) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	g, gctx = errgroup.WithContext(ctx)
	g.SetLimit(listReads)
	for e := range list.All() {
		t, _, ok := db.ParseItem(e.Name)
		if !ok || e.Timestamp.Time().Add(db.ClaimTTL).After(c.store.Now()) {
			// Skip recent entries, because their download may still be running.
			continue
		}
		g.Go(func() error {
			ts, is, err := c.isMirrored(gctx, &t)
			if err != nil {
				return err
			}
			if is {
				return nil
			}
			return c.change(gctx, []format.ListEntry{format.Drop(e.Name, max(e.Timestamp, ts))})
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return c.change(ctx, []format.ListEntry{{Type: format.ListFence, Timestamp: c.records.Now()}})
}

// enter adds a repository's mirrored manifests and blobs to the list of cached content
// (db.MirroredList), if they are missing from it.
func (c *Cache) enter(ctx context.Context, list *store.List, repository string) error {
	pulled, err := c.records.List(ctx, db.PulledList(repository))
	if err != nil {
		return err
	}
	var missing []format.ListEntry
	add := func(t db.QuotaItem, ts format.Timestamp) {
		e := format.Add(t.Entry(), ts)
		e.Size = uint64(t.Size)
		missing = append(missing, e)
	}
	err = c.store.EachManifest(ctx, repository, func(d digest.Digest, rec *format.Record, references []db.Reference) error {
		is, err := isMirrored(d, rec)
		if err != nil {
			return err
		}
		if !is {
			return nil
		}
		t := db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: d, Size: rec.Size()}
		if !list.Has(t.Entry()) {
			last, _ := pulled.Get(db.PackDigest(d))
			add(t, max(rec.Timestamp, last.Timestamp))
		}
		for _, r := range references {
			t := db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: r.Digest}
			if list.Has(t.Entry()) {
				continue
			}
			link, found, err := c.store.Link(ctx, repository, r.Digest)
			if err != nil {
				return err
			}
			if found {
				t.Size = link.Size
				add(t, link.Written)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return c.change(ctx, missing)
}
