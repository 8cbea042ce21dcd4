package contents

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file brings the table's copy of one repository up to date, and reads only the records that
// have changed. A record changes only together with its entry in the list of tags or manifests, so
// a scan compares those lists with the ones that it saw last:
//
//   - If both lists are unchanged, Table.Scan skips the repository.
//   - If a list still knows its recent changes, the scan visits only their names.
//   - Otherwise, it compares the hash of each entry with that of its item.

// repository holds the manifests and tags of one repository, as of the last scan.
type repository struct {
	name            string
	tags, manifests []*item      // ordered by name
	scanned         scannedLists // zero if any item has to be read again
	problems        []images.Problem
	awaitsReread    bool // some items may have that flag
}

// scannedLists identifies the lists from which a repository's items were read.
type scannedLists struct {
	fingerprint     string // of both lists
	tags, manifests store.ListVersion
}

func (r *repository) items() []*item { return slices.Concat(r.manifests, r.tags) }

func byName(a, b *item) int { return strings.Compare(a.name, b.name) }

func search(items []*item, name string) (position int, found bool) {
	return slices.BinarySearchFunc(items, name, func(it *item, name string) int { return strings.Compare(it.name, name) })
}

func find(items []*item, name string) *item {
	if i, ok := search(items, name); ok {
		return items[i]
	}
	return nil
}

// mustReread is the item.entryHash that matches no entry, so that the next scan reads the record.
const mustReread = 0

// settledHash returns the item.entryHash for a list entry and its record. A push writes the entry
// first, so the record may still be nil or outdated.
func settledHash(e *format.ListEntry, rec *format.Record) uint64 {
	if db.Pending(e, rec) {
		return mustReread
	}
	return hashEntry(e)
}

// hashEntry never returns mustReread.
func hashEntry(e *format.ListEntry) uint64 { return store.HashEntry(e) | 1 }

// repositoryScan is the state of scanning one repository.
type repositoryScan struct {
	*Table
	name            string
	tags, manifests []*item // ordered by name
	// affected holds the new items, and those that point to an obsolete manifest.
	affected []*item
	obsolete []*item // the previous scan's items that were removed or read again
	reported map[images.Problem]bool
}

// unread is a new item that has only its name so far.
type unread struct {
	*item
	entry format.ListEntry
}

// scanRepository updates r. It reads the tags before the list of manifests. A push writes the
// manifest before the tag, so the scan sees the manifest of every tag that it has read. It reads
// each list only once, so it ends even if pushes keep arriving.
func (c *Table) scanRepository(ctx context.Context, r *repository) error {
	s := repositoryScan{Table: c, name: r.name, reported: make(map[images.Problem]bool)}
	previous := r.scanned
	r.scanned = scannedLists{}
	records := c.store.DB().Records()
	tags, err := records.List(ctx, db.TagsList(r.name))
	if err != nil {
		return err
	}
	// Include deleted tags, because an immutability rule may still fix them to a digest.
	var changed []unread
	s.tags, changed = s.compare(r.tags, tags, previous.tags, func(format.ListEntry) bool { return true })
	if err := c.inBatches(ctx, changed, s.readTags); err != nil {
		return err
	}
	manifests, err := records.List(ctx, db.ManifestsList(r.name))
	if err != nil {
		return err
	}
	s.manifests, changed = s.compare(r.manifests, manifests, previous.manifests, isManifest)
	if err := c.inBatches(ctx, changed, s.readManifests); err != nil {
		return err
	}
	if tags.Damaged() || manifests.Damaged() {
		s.report(images.Problem{Reason: "its lists are damaged; run repair"})
	}
	s.addDependents()
	if err := s.addUnlisted(ctx); err != nil {
		return err
	}
	s.commit(r)
	isUnsettled := func(it *item) bool { return it.entryHash == mustReread }
	if len(r.problems) == 0 && !slices.ContainsFunc(s.affected, isUnsettled) {
		r.scanned = scannedLists{images.LocalFingerprint(manifests, tags), tags.Version(), manifests.Version()}
	}
	return nil
}

// isManifest is false for a deleted manifest, and for a name that only a newer release can decode.
func isManifest(e format.ListEntry) bool {
	if e.Dropped() {
		return false
	}
	_, err := db.UnpackDigest(e.Name)
	return err == nil
}

// compare returns an item for each wanted entry of a list. It reuses the unchanged old items, which
// match the given version of the list unless that is zero.
func (s *repositoryScan) compare(old []*item, list *store.List, since store.ListVersion, isWanted func(format.ListEntry) bool) (all []*item, changed []unread) {
	names, isKnown := list.ChangedSince(since)
	all = make([]*item, 0, len(old)+len(names))
	add := func(e format.ListEntry) {
		if isWanted(e) {
			it := newItem(e.Name)
			all = append(all, it)
			changed = append(changed, unread{it, e})
			s.affected = append(s.affected, it)
		}
	}
	discard := func() {
		s.obsolete = append(s.obsolete, old[0])
		old = old[1:]
	}
	if isKnown {
		for _, name := range names {
			unchanged, found := search(old, name)
			all = append(all, old[:unchanged]...)
			old = old[unchanged:]
			if found {
				discard()
			}
			e, _ := list.Get(name) // A removed name has a tombstone.
			add(e)
		}
		return append(all, old...), changed
	}
	for e := range list.WithTombstones() {
		for len(old) > 0 && old[0].name < e.Name {
			discard()
		}
		if len(old) > 0 && old[0].name == e.Name && old[0].entryHash == hashEntry(&e) {
			all = append(all, old[0])
			old = old[1:]
		} else {
			add(e)
		}
	}
	s.obsolete = append(s.obsolete, old...)
	return all, changed
}

func (s *repositoryScan) report(p images.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reported[p] = true
}

// addDependents adds the items that point to obsolete manifests to s.affected.
func (s *repositoryScan) addDependents() {
	if len(s.obsolete) == 0 {
		return
	}
	isObsolete := make(map[string]bool)
	for _, it := range s.obsolete {
		isObsolete[it.name] = true
	}
	for _, it := range slices.Concat(s.tags, s.manifests) {
		if slices.ContainsFunc(it.needs(), func(name string) bool { return isObsolete[name] }) {
			s.affected = append(s.affected, it)
		}
	}
}

// addUnlisted adds the manifests that tags and indexes point to, but that were deleted during the
// scan. They can still be backed up, because their content stays during the restore period.
func (s *repositoryScan) addUnlisted(ctx context.Context) (err error) {
	unlisted := make(map[string]*item)
	for i := 0; i < len(s.affected); i++ {
		it := s.affected[i]
		for _, name := range it.needs() {
			needed := find(s.manifests, name)
			if needed == nil || needed.isMissing() {
				needed = unlisted[name]
				it.entryHash = mustReread
			}
			if needed == nil {
				needed, err = s.readUnlisted(ctx, name)
				if err != nil {
					return err
				}
				unlisted[name] = needed
				s.affected = append(s.affected, needed)
			}
			if it.has(isTag) {
				it.target = needed.name // The name is equal, and its memory is now shared.
				it.set(isCached, needed.has(isCached))
			}
		}
	}
	if len(unlisted) > 0 {
		s.manifests = slices.DeleteFunc(s.manifests, func(it *item) bool { return unlisted[it.name] != nil })
		s.manifests = slices.AppendSeq(s.manifests, maps.Values(unlisted))
		slices.SortFunc(s.manifests, byName)
	}
	return nil
}

func (s *repositoryScan) readUnlisted(ctx context.Context, name string) (*item, error) {
	d, err := db.UnpackDigest(name)
	if err != nil {
		return nil, err
	}
	it := newItem(name)
	err = s.eachManifest(ctx, []string{db.ManifestKey(s.name, d)}, func(ctx context.Context, _ int, rec *format.Record) error {
		return s.fillManifest(ctx, it, nil, rec)
	})
	if it.isMissing() && !s.reported[damagedManifest(d)] {
		s.report(images.Problem{Digest: d, Reason: "a tag or an index points to this missing manifest; run repair"})
	}
	return it, err
}

// commit stores the result in the table, where it stays even if the rest of the scan fails.
func (s *repositoryScan) commit(r *repository) {
	r.tags = s.tags
	r.manifests = s.manifests
	r.problems = slices.SortedFunc(maps.Keys(s.reported), images.Problem.Compare)
	for i := range r.problems {
		r.problems[i].Repository = r.name
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, it := range s.obsolete {
		s.byAge.include(it, false)
	}
	for _, it := range s.affected {
		s.byAge.include(it, it.weight > 0 && !it.has(isCached))
	}
}
