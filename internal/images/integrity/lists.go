package integrity

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// maxUnmatched limits memory use. For each list, the check remembers at most this many entries that
// have no matching record.
const maxUnmatched = 50_000

// unmatched collects the entries of a list for which the current pass over the records has found no
// matching record. Such entries may be stale.
type unmatched struct {
	*analysis
	listKey []byte
	names   map[string]listEntry
	full    bool // some entries were not collected, because names had reached maxUnmatched
}

func (a *analysis) unmatched(listKey []byte) *unmatched {
	return &unmatched{analysis: a, listKey: listKey, names: make(map[string]listEntry)}
}

func (u *unmatched) add(e *format.ListEntry) {
	if e.Type == format.ListFence || !u.facts.belongs(fact{u.listKey, []byte(string(factListed) + e.Name)}) {
		// Skip a fence, which names no record. Also skip an entry that is outside the range of the
		// current pass, because another pass checks it.
		return
	}
	m, known := u.names[e.Name]
	if !known && len(u.names) >= maxUnmatched {
		for name, m := range u.names {
			if m.dropped {
				// Forget the names that were removed from the list, to save memory. If an older
				// addition of such a name is read later, the name wrongly looks present. That is
				// harmless, because the name is checked again before it is reported.
				delete(u.names, name)
			}
		}
		u.full = u.full || len(u.names) >= maxUnmatched
		if u.full {
			return
		}
	}
	m.update(e)
	u.names[e.Name] = m
}

// eachStable calls f for each collected name (a list entry without a matching record) that has been
// in the list for longer than the grace period.
func (u *unmatched) eachStable(f func(name string, m listEntry) error) error {
	for _, name := range slices.Sorted(maps.Keys(u.names)) {
		m := u.names[name]
		// An entry's Timestamp can be much older than the entry itself. Such an entry stores the
		// time at which it was added in Size, so db.Announced takes the larger of the two fields.
		// If Size is a real byte count instead, it is far smaller than any timestamp.
		if m.present() && u.stable(db.Announced(&format.ListEntry{Timestamp: m.ts, Size: m.size})) {
			if err := f(name, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// listKind describes a repository's list of tags, manifests, or referrers, and maps the names in
// that list to their records.
type listKind struct {
	list      string
	item      string
	key       func(name string) string
	path      func(name string) string
	manifests bool // the list holds manifests rather than tags
}

func listKindAt(listKey []byte) listKind {
	kind, repository, subject := parseListKey(listKey)
	if kind == keyTags {
		return listKind{db.TagsList(repository), "tag", func(name string) string { return db.TagKey(repository, name) }, func(name string) string { return repository + ":" + name }, false}
	}
	unpack := func(name string) digest.Digest { d, _ := db.UnpackDigest(name); return d }
	k := listKind{
		db.ManifestsList(repository), "manifest",
		func(name string) string { return db.ManifestKey(repository, unpack(name)) },
		func(name string) string { return repository + "@" + string(unpack(name)) }, true,
	}
	if kind == keyReferrers {
		k.list, k.item = db.ReferrersList(repository, subject), "referrer"
	}
	return k
}

// checkList compares a list of a repository with the entries that the list should have according to
// the records.
func (a *analysis) checkList(ctx context.Context, listKey []byte, wantEntries [][]byte) error {
	k := listKindAt(listKey)
	for {
		others := a.unmatched(listKey)
		entries, err := a.readEntries(ctx, k.list, wantEntries, others.add)
		if err != nil {
			return err
		}
		for i := range entries {
			if !entries[i].present() {
				if err := a.reportUnlisted(ctx, &k, string(wantEntries[i]), entries[i]); err != nil {
					return err
				}
			}
		}
		if err := others.eachStable(func(name string, m listEntry) error { return a.reportOrphanedName(ctx, &k, name, m) }); err != nil {
			return err
		}
		if !others.full || !a.Repair {
			return nil
		}
	}
}

// reportUnlisted reports a record that is missing from its list. m is the list's newest entry for
// the name, if any. The repair adds an entry with the record's timestamp, so that removing the
// record also removes the entry.
func (a *analysis) reportUnlisted(ctx context.Context, k *listKind, name string, m listEntry) error {
	rec, err := a.records.Read(ctx, k.key(name))
	if err != nil {
		return err
	}
	if !db.Visible(rec) || !a.stable(rec.Changed()) && !a.isDamaged(k.list) {
		return nil
	}
	a.report(check.Finding{Problem: check.Problem("unlisted " + k.item), Path: k.path(name)}, func() error {
		// If the list has a removal of the name that would override the new entry, first advance
		// the record's timestamp past that removal. Doing so could override a write of the record
		// that is still in flight, so give up unless the removal is older than the grace period. By
		// then, all earlier writes have finished.
		if m.ts >= rec.Timestamp {
			if !a.stable(m.ts) {
				return db.ErrConflict
			}
			next := *rec
			next.Timestamp = m.ts.Next()
			if err := a.records.Write(ctx, &next); err != nil {
				return err
			}
			rec = &next
		}
		e := format.Add(name, rec.Timestamp)
		if k.manifests {
			m, err := db.DescribeManifest("", rec)
			if err != nil {
				return err
			}
			e.Size, e.Value = uint64(m.Size), []byte(m.ArtifactType)
		}
		return a.records.Append(ctx, k.list, e)
	})
	return nil
}

// removed reports whether the record with the given key is missing, or was deleted long enough ago
// for the deletion to have finished. It returns false if an undelete may be restoring the record.
// listedAt is the timestamp of the record's list entry.
func (a *analysis) removed(ctx context.Context, key string, listedAt format.Timestamp) (bool, error) {
	rec, err := a.records.Read(ctx, key)
	if err != nil {
		return false, err
	}
	if rec == nil {
		return true, nil
	}
	// An undelete writes the list entry with the timestamp that directly follows the deletion's.
	if db.Restorable(rec) && listedAt == rec.Timestamp.Next() {
		return false, nil
	}
	return (rec.State == format.StateDeleted || rec.State == format.StateTombstone) && a.stable(rec.Mtime), nil
}

// reportOrphanedName reports a list entry that has no record. The repair drops the entry.
func (a *analysis) reportOrphanedName(ctx context.Context, k *listKind, name string, m listEntry) error {
	gone, err := a.removed(ctx, k.key(name), m.ts)
	if err != nil {
		return err
	}
	if !gone {
		return nil
	}
	entries, err := a.readEntries(ctx, k.list, [][]byte{[]byte(name)}, nil)
	if err != nil {
		return err
	}
	if !entries[0].present() || entries[0].ts != m.ts {
		return nil
	}
	a.report(check.Finding{Problem: check.Problem("name without " + k.item), Path: k.path(name), Detail: "listed, but missing"}, func() error {
		return a.records.Append(ctx, k.list, format.Drop(name, m.ts))
	})
	return nil
}

// checkCatalog compares the catalog with the repositories that have manifests.
func (a *analysis) checkCatalog(ctx context.Context, listKey []byte, wantRepositories [][]byte) error {
	if err := a.findDamagedListsOf(ctx, wantRepositories); err != nil {
		return err
	}
	others := a.unmatched(listKey)
	entries, err := a.readEntries(ctx, db.CatalogList, wantRepositories, others.add)
	if err != nil {
		return err
	}
	for i := range entries {
		if entries[i].present() {
			continue
		}
		repository := string(wantRepositories[i])
		manifests, err := a.records.SalvageList(ctx, db.ManifestsList(repository))
		if err != nil {
			return err
		}
		stable := false
		for e := range manifests.All() {
			stable = a.stable(e.Timestamp) || a.isDamaged(db.CatalogList)
			if stable {
				break
			}
		}
		if stable {
			a.report(check.Finding{Problem: "unlisted repository", Path: repository}, func() error { return a.AddToCatalog(ctx, repository) })
		}
	}
	return others.eachStable(func(repository string, _ listEntry) error {
		empty, left, err := a.isAbandoned(ctx, repository)
		if err != nil {
			return err
		}
		if !empty {
			return nil
		}
		a.report(check.Finding{Problem: "empty repository", Path: repository, Detail: "in the catalog"}, func() error {
			if err := a.records.AppendAll(ctx, left...); err != nil {
				return err
			}
			return a.RemoveIfEmpty(ctx, repository)
		})
		return nil
	})
}

// isAbandoned reports whether a repository is empty, and has been empty for so long that the
// request that emptied it must have finished. If so, it also returns the list changes that remove
// the stale entries from the repository's manifest and tag lists.
func (a *analysis) isAbandoned(ctx context.Context, repository string) (empty bool, left []store.Entries, err error) {
	manifests, tags, err := a.Lists(ctx, repository)
	if errors.Is(err, store.ErrListDamaged) {
		return false, nil, nil
	}
	if err != nil {
		return false, nil, err
	}
	if !a.stable(manifests.Fence()) {
		return false, nil, nil
	}
	for i, list := range []*store.List{manifests, tags} {
		k := listKindAt([]byte(listKeyOf([]byte{keyManifests, keyTags}[i], repository, "")))
		for e := range list.ByAge() {
			// The record of a recent entry may not have been written yet.
			if !e.Dropped() && !a.stable(db.Announced(&e)) {
				return false, nil, nil
			}
			gone, err := a.removed(ctx, k.key(e.Name), e.Timestamp)
			if err != nil {
				return false, nil, err
			}
			if !gone {
				return false, nil, nil
			}
			if !e.Dropped() {
				left = append(left, store.Entries{List: k.list, Entries: []format.ListEntry{format.Drop(e.Name, e.Timestamp)}})
			}
		}
	}
	return true, left, nil
}
