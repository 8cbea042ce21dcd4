package gc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

var errDamaged = errors.New("is damaged")

// content is the bytes of a blob or manifest, which any number of images can share.
type content struct {
	size      int64
	isCounted bool
}

// sizedManifest is a node in the graph of a repository's manifests. It has no contents if the
// manifest is missing.
type sizedManifest struct {
	db.Object
	contents              []*content // its own, and those of its blobs
	children, attachments []*sizedManifest
	pushed, lastUse       time.Time
	isHeld                bool // by a tag, an index, or a subject
	matchingTags          []string
	tagged                time.Time // the last push of a matching tag
	traits                label.Traits
	isProtected           bool // it stays regardless of its last use
	isCounted             bool
	// isExcluded marks an image that only its digest tag keeps. It uses none of the budget, but can
	// be its repository's last push, in whose place no other image must be protected.
	isExcluded bool
}

func (m *sizedManifest) hasMatchingTag() bool { return len(m.matchingTags) > 0 }

// count returns the size of an image with its platforms and attachments, without the contents that
// an earlier call has counted.
func (m *sizedManifest) count() (bytes int64) {
	if m.isCounted {
		return 0
	}
	m.isCounted = true
	for _, c := range m.contents {
		if !c.isCounted {
			c.isCounted = true
			bytes += c.size
		}
	}
	for _, part := range slices.Concat(m.children, m.attachments) {
		bytes += part.count()
	}
	return bytes
}

// lastPull is like retainer.lastPull, but needs no reads. It skips the manifests in seen.
func (m *sizedManifest) lastPull(pulls *store.List, seen map[*sizedManifest]bool) (last time.Time) {
	if seen[m] {
		return last
	}
	seen[m] = true
	if e, ok := pulls.Get(db.PackDigest(m.Digest)); ok && !e.Dropped() {
		last = e.Timestamp.Time().Add(db.PulledPrecision)
	}
	for _, child := range m.children {
		last = latest(last, child.lastPull(pulls, seen))
	}
	return last
}

// budgetScan finds the images that count towards a rule's budget. It does not use the ledgers of
// quotas, because they also count deleted images.
type budgetScan struct {
	*Collector
	rule     *policy.Retention
	now      time.Time
	contents map[db.ShortHash]*content
}

func (s *budgetScan) run(ctx context.Context) (matched []*sizedManifest, _ error) {
	catalog, err := s.intactList(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	for e := range catalog.All() {
		if !s.rule.Repositories.Match(e.Name) {
			continue
		}
		r := s.scanOf(e.Name)
		for _, step := range []func(context.Context) error{r.readManifests, r.readBlobSizes, r.readTags, r.selectImages, r.readUses, r.protect, r.protectPrimary} {
			if err := step(ctx); err != nil {
				return nil, err
			}
		}
		matched = append(matched, slices.DeleteFunc(r.matched, func(m *sizedManifest) bool { return m.isExcluded })...)
	}
	return matched, nil
}

func (s *budgetScan) scanOf(repository string) *repositoryScan {
	return &repositoryScan{budgetScan: s, repository: repository, manifests: make(map[digest.Digest]*sizedManifest), headers: make(map[digest.Digest]*format.Record)}
}

func (s *budgetScan) intactList(ctx context.Context, name string) (*store.List, error) {
	list, err := s.records.List(ctx, name)
	if err == nil && list.Damaged() {
		err = fmt.Errorf("the list %s %w", name, errDamaged)
	}
	return list, err
}

// repositoryScan is the part of a budgetScan that reads one repository, in batches.
type repositoryScan struct {
	*budgetScan
	repository string
	manifests  map[digest.Digest]*sizedManifest
	headers    map[digest.Digest]*format.Record // the existing manifests' records, without content
	tags       map[string]*db.Tag
	newBlobs   []digest.Digest
	matched    []*sizedManifest
}

func (r *repositoryScan) manifest(d digest.Digest) *sizedManifest {
	if r.manifests[d] == nil {
		r.manifests[d] = &sizedManifest{Object: db.Object{Repository: r.repository, Digest: d}}
	}
	return r.manifests[d]
}

func (r *repositoryScan) content(d digest.Digest) (c *content, isNew bool) {
	key, _ := db.ShortHashOf(string(d), 1)
	isNew = r.contents[key] == nil
	if isNew {
		r.contents[key] = new(content)
	}
	return r.contents[key], isNew
}

func (r *repositoryScan) readManifests(ctx context.Context) error {
	list, err := r.intactList(ctx, db.ManifestsList(r.repository))
	if err != nil {
		return err
	}
	var digests []digest.Digest
	var keys []string
	for e := range list.All() {
		if d, err := db.UnpackDigest(e.Name); err == nil {
			digests = append(digests, d)
			keys = append(keys, db.ManifestKey(r.repository, d))
		}
	}
	return r.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		switch {
		case db.Visible(rec):
			return r.addManifest(ctx, r.manifest(digests[i]), rec)
		case rec != nil && rec.State == format.StateQuarantined:
			return fmt.Errorf("%s %w", rec.Name, errDamaged)
		}
		return nil
	})
}

func (r *repositoryScan) addManifest(ctx context.Context, m *sizedManifest, rec *format.Record) error {
	doc, err := r.db.Document(ctx, m.Digest, rec)
	if err != nil {
		return err
	}
	rec, err = db.AbridgeRecord(rec)
	if err != nil {
		return err
	}
	r.headers[m.Digest] = &format.Record{State: rec.State, Timestamp: rec.Timestamp, Mtime: rec.Mtime, Attrs: rec.Attrs}
	m.traits = label.TraitsOf(doc)
	own, _ := r.content(m.Digest)
	own.size = rec.Size()
	m.contents = append(m.contents, own)
	for _, reference := range doc.References {
		blob, isNew := r.content(reference.Digest) // The children of a BuildKit cache are blobs.
		m.contents = append(m.contents, blob)
		if isNew {
			r.newBlobs = append(r.newBlobs, reference.Digest)
		}
		if reference.Child {
			child := r.manifest(reference.Digest)
			child.isHeld = true
			m.children = append(m.children, child)
		}
	}
	if doc.Subject != "" {
		r.attach(m, doc.Subject)
	}
	return nil
}

func (r *repositoryScan) attach(attachment *sizedManifest, to digest.Digest) {
	attachment.isHeld = true
	subject := r.manifest(to)
	subject.attachments = append(subject.attachments, attachment)
}

// readBlobSizes reads the stored sizes. The sizes in a manifest would let a foreign or uncached
// layer, which takes no space, displace other images.
func (r *repositoryScan) readBlobSizes(ctx context.Context) error {
	keys := make([]string, len(r.newBlobs))
	for i, d := range r.newBlobs {
		keys[i] = db.BlobKey(d)
	}
	return r.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		blob, _ := r.content(r.newBlobs[i])
		if rec.Exists() {
			blob.size = rec.Size()
		} else if size, isPlanned := r.plannedBlobs[r.newBlobs[i]]; isPlanned {
			blob.size = size
		}
		return nil
	})
}

func (r *repositoryScan) readTags(ctx context.Context) error {
	list, err := r.intactList(ctx, db.TagsList(r.repository))
	if err != nil {
		return err
	}
	names, _ := list.Names("", list.Len())
	tags, err := r.images.ReadTags(ctx, r.repository, names)
	if err != nil {
		return err
	}
	r.tags = make(map[string]*db.Tag, len(tags))
	for _, t := range tags {
		r.tags[t.Name] = t
		if t.Digest == "" || t.Name == images.DigestTag(t.Digest) {
			continue
		}
		m := r.manifest(t.Digest)
		m.isHeld = true
		if subject := images.AttachedTo(t.Name); subject != "" {
			r.attach(m, subject)
			continue
		}
		if !r.rule.AppliesTo(t.Name) {
			continue
		}
		m.matchingTags = append(m.matchingTags, t.Name)
		m.isProtected = m.isProtected || r.images.Immutable(r.repository, t.Name)
		// The repair of a wrong clock corrects the back-references, but not this time.
		e, _ := list.Get(t.Name)
		if set := latest(t.RankOf(t.Digest, db.TagSet(e)), importTime(t)); set.Sub(r.now) < format.MaxAhead {
			m.lastUse = latest(m.lastUse, set)
		}
	}
	return nil
}

// selectImages finds the images that the rule matches. Orphans belong to deleted images, so they
// use none of the budget.
func (r *repositoryScan) selectImages(ctx context.Context) error {
	leftovers := policy.DigestTagged(r.db.Rules().Retained(r.repository))
	for _, d := range slices.Sorted(maps.Keys(r.headers)) {
		m := r.manifests[d]
		if m.hasMatchingTag() {
			r.matched = append(r.matched, m)
		}
		if m.isHeld || r.rule.Untagged == 0 {
			continue
		}
		h, err := r.images.Holds(ctx, images.HoldQuery{Repository: r.repository, Digest: d, Record: r.headers[d]})
		if err != nil {
			return err
		}
		if h.IsUnheld(true) && !h.Orphaned {
			m.isExcluded = !h.IsUnheld(leftovers)
			m.pushed = untaggedRank(d, r.headers[d])
			r.matched = append(r.matched, m)
		}
	}
	return nil
}

// readUses finds the last push and the last use of each matched image.
func (r *repositoryScan) readUses(ctx context.Context) error {
	pulls, err := r.intactList(ctx, db.PulledList(r.repository))
	if err != nil {
		return err
	}
	keys := make([]string, len(r.matched))
	for i, m := range r.matched {
		keys[i] = db.BackrefList(r.repository, m.Digest)
	}
	return r.records.EachList(ctx, keys, func(i int, backrefs *store.List) error {
		m := r.matched[i]
		for e := range backrefs.All() {
			if tag, isTag := strings.CutPrefix(e.Name, db.TagBackrefPrefix); isTag {
				m.pushed = latest(m.pushed, r.rank(tag, m.Digest, e))
			}
		}
		for _, tag := range m.matchingTags {
			if e, ok := backrefs.Get(db.TagBackref(tag)); ok {
				m.tagged = latest(m.tagged, r.rank(tag, m.Digest, e))
			}
		}
		repushed := images.Repushed(r.headers[m.Digest], backrefs).Time()
		used := latest(m.lastUse, m.pushed, repushed, m.lastPull(pulls, make(map[*sizedManifest]bool)))
		m.lastUse = r.clock.Cached().Corrected(used)
		return nil
	})
}

// rank returns the rank of a tag with the manifest d, given its entry in d's back-references.
func (r *repositoryScan) rank(tag string, d digest.Digest, e format.ListEntry) time.Time {
	if t := r.tags[tag]; t != nil {
		return t.RankOf(d, db.TagSet(e))
	}
	return db.TagSet(e)
}

// untaggedRank returns when an untagged manifest was last pushed. For one that an import has
// stored, that time is unknown, so it ranks last, and displaces no release.
func untaggedRank(d digest.Digest, rec *format.Record) time.Time {
	m, err := db.DescribeManifest(d, rec)
	if err == nil && m.By == db.ByImport {
		return time.Unix(0, 0)
	}
	return rec.Mtime.Time()
}

// protect marks the running images, and the repository's last push.
func (r *repositoryScan) protect(ctx context.Context) error {
	list, err := running.Read(ctx, r.images)
	if err != nil {
		return err
	}
	environments, err := list.Images(ctx, r.repository)
	if err != nil {
		return err
	}
	hasTags := slices.ContainsFunc(r.matched, (*sizedManifest).hasMatchingTag)
	newest := new(sizedManifest)
	// A repaired time is only an upper bound, so either of these images can be the last build.
	newestUnrepaired := new(sizedManifest)
	for _, m := range r.matched {
		m.isProtected = m.isProtected || environments[m.Digest] != nil
		// An untagged image, or one from a wrong clock, must not take the place of the newest tag.
		isEligible := m.hasMatchingTag() == hasTags && m.pushed.Sub(r.now) < format.MaxAhead
		if isEligible && !m.pushed.Before(newest.pushed) {
			newest = m
		}
		if isEligible && !format.IsRepaired(m.pushed) && !m.pushed.Before(newestUnrepaired.pushed) {
			newestUnrepaired = m
		}
	}
	newest.isProtected = true
	newestUnrepaired.isProtected = true
	return nil
}
