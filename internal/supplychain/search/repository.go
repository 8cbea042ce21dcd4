package search

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// lists are the stored lists from which a repository is indexed.
type lists struct{ manifests, tags, scans *store.List }

// repository holds the indexed data of one repository. It is immutable: an update of the search
// index replaces it with a new value.
type repository struct {
	name        string
	fingerprint string
	// settled is false if a listed manifest or tag had no record yet. That happens during a push,
	// which writes the list entry before the record. The next update of the search index then tries
	// again to read the record.
	settled bool
	// recheck is when to look again for the blobs that were missing, or zero.
	recheck   time.Time
	manifests []manifest // sorted by digest
	tags      []tag      // sorted by name
	// deleted holds the manifests in the tags' histories that the repository no longer lists.
	deleted map[digest.Digest]deletedManifest
	// movingTags holds the tags that have a history, by the configuration of each named image.
	movingTags map[digestKey][]*tag
	// isCache is true if the repository has tags, and they are all those of a build cache.
	isCache bool
}

type tag struct {
	name    string
	version format.Timestamp // the timestamp of the tag's record
	digest  digest.Digest
	former  []digest.Digest // the manifests in the tag's history, newest first
	// isHistoryFull means that the tag may have named further manifests.
	isHistoryFull bool
	// images are the stored images that the tag leads to, directly or through an index.
	images []*manifest
	named  []namedImage // the present and former images, newest first; nil without a history
}

// find returns the manifest with a digest, or nil.
func (r *repository) find(d digest.Digest) *manifest {
	i, ok := slices.BinarySearchFunc(r.manifests, d, func(m manifest, d digest.Digest) int { return strings.Compare(string(m.digest), string(d)) })
	if !ok {
		return nil
	}
	return &r.manifests[i]
}

// parallelReads limits the manifests that an update reads concurrently. Each read may also load a
// scan report or an SBOM.
const parallelReads = 4

// readRepository indexes a repository. It reuses the parts of old that have not changed.
func (u *update) readRepository(ctx context.Context, name string, l lists, old *repository) (*repository, error) {
	r := &repository{name: name, fingerprint: images.Fingerprint(l.manifests, l.tags, l.scans), manifests: make([]manifest, 0, l.manifests.Len())}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(parallelReads)
	for e := range l.manifests.All() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil {
			// Skip an entry that a later version of the registry wrote in an unknown format.
			continue
		}
		r.manifests = append(r.manifests, manifest{digest: d})
		// r.manifests was allocated with room for all manifests, so later appends do not invalidate
		// m.
		m := &r.manifests[len(r.manifests)-1]
		if previous := old.find(d); previous != nil {
			m.digest = previous.digest
			m.content = previous.content
			m.scan = previous.scan
		}
		attempt, _ := l.scans.Get(e.Name)
		if attempt.Dropped() {
			attempt = format.ListEntry{}
		}
		if m.version != e.Timestamp || m.retry || m.scan.attempted != attempt.Timestamp {
			g.Go(func() error { return u.readManifest(gctx, name, m, e.Timestamp, attempt) })
		}
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	r.manifests = slices.DeleteFunc(r.manifests, func(m manifest) bool { return m.version == 0 })
	slices.SortFunc(r.manifests, func(a, b manifest) int { return strings.Compare(string(a.digest), string(b.digest)) })
	r.settled = len(r.manifests) == l.manifests.Len()
	if slices.ContainsFunc(r.manifests, func(m manifest) bool { return m.retry }) {
		r.recheck = u.now().Add(recheckInterval)
	}
	if err := u.readTags(ctx, r, l.tags, old); err != nil {
		return nil, err
	}
	if err := u.readDeleted(ctx, r, l.manifests, old); err != nil {
		return nil, err
	}
	r.link()
	r.linkTags()
	return r, nil
}

func (u *update) readTags(ctx context.Context, r *repository, list *store.List, old *repository) error {
	r.tags = make([]tag, 0, list.Len())
	var changed []string
	for e := range list.All() {
		i, known := slices.BinarySearchFunc(old.tags, e.Name, func(t tag, name string) int { return strings.Compare(t.name, name) })
		if known && old.tags[i].version == e.Timestamp {
			r.tags = append(r.tags, old.tags[i])
		} else {
			changed = append(changed, e.Name)
		}
	}
	// Read the tags in batches to limit memory use, because each tag's record includes the tag's
	// history.
	for batch := range slices.Chunk(changed, 1000) {
		tags, err := u.images.ReadTags(ctx, r.name, batch)
		if err != nil {
			return err
		}
		for _, t := range tags {
			if t.Digest != "" {
				r.tags = append(r.tags, tag{
					name: t.Name, version: t.Record.Timestamp, digest: t.Digest,
					former: formerManifests(t), isHistoryFull: len(t.History) >= db.MaxHistory,
				})
			}
			if e, _ := list.Get(t.Name); t.Digest == "" || db.Pending(&e, t.Record) {
				r.settled = false
			}
		}
	}
	slices.SortFunc(r.tags, func(a, b tag) int { return strings.Compare(a.name, b.name) })
	return nil
}

// isCurrent reports whether the repository needs no update, given its fingerprint in the storage.
func (r *repository) isCurrent(fingerprint string, now time.Time) bool {
	isDue := !r.recheck.IsZero() && now.After(r.recheck)
	return r.settled && r.fingerprint == fingerprint && !isDue
}

// link connects each manifest to its tags, to the image indexes that list it, and to its SBOMs.
// Tools attach an SBOM in three ways: as a referrer, with one of cosign's tags, or with an
// annotation in the image index (BuildKit).
func (r *repository) link() {
	attach := func(artifact *manifest, subject digest.Digest) {
		if m := r.find(subject); m != nil && artifact.sbom != nil {
			m.sboms = append(m.sboms, artifact.sbom)
		}
	}
	digestTags := make(map[*manifest]*tag)
	for i := range r.tags {
		t := &r.tags[i]
		if m := r.find(t.digest); m != nil {
			t.digest = m.digest // Use the manifest's copy of the string to save memory.
			switch subject := images.AttachedTo(t.name); {
			case subject == "":
				m.tags = append(m.tags, t)
			case t.name == images.DigestTag(m.digest):
				digestTags[m] = t
			default:
				attach(m, subject)
			}
		}
	}
	for i := range r.manifests {
		m := &r.manifests[i]
		if m.sbom != nil {
			attach(m, m.sbom.subject)
		}
		for _, c := range m.children {
			if listed := r.find(c.digest); listed != nil {
				listed.parents = append(listed.parents, m)
				attach(listed, c.subject)
			}
		}
	}
	for m, t := range digestTags { // Such a tag is shown only if it is the image's only name.
		if len(m.allTags()) == 0 && !slices.ContainsFunc(m.parents, func(index *manifest) bool { return digestTags[index] != nil }) {
			m.tags = append(m.tags, t)
		}
	}
}
