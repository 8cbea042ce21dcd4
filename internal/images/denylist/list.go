package denylist

import (
	"cmp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// List looks up entries. It never changes, and is safe for concurrent use. A nil List is empty.
type List struct {
	entries           []Entry
	byName            map[string]*Entry // the cache's repositories, and its tags as REPOSITORY:TAG
	byDigest          map[digest.Digest][]*Entry
	algorithms        map[digest.Algorithm]bool  // of the digests in byDigest
	cacheRepositories map[string]bool            // those that an entry of the kind Cache names
	copies            map[digest.Digest][]*Entry // by fingerprint
	bases             map[shortHash][]base       // by the hash of their layers
	variants          map[digest.Digest]bool     // the same fingerprints, as parts
	layers            map[digest.Digest][]*Entry // by blocked blob
	diffIDs           map[shortHash][]*Entry

	// unlisted caches the manifests that no entry covers anywhere, by digest or by fingerprint. It
	// saves reading and parsing them for each pull.
	unlisted memo.Cache[digest.Digest, struct{}]
}

// maxUnlisted limits List.unlisted to about 12 MB.
const maxUnlisted = 100_000

// New returns the List of some entries.
func New(entries ...Entry) *List {
	l := &List{
		entries: slices.Clone(entries), byName: make(map[string]*Entry), byDigest: make(map[digest.Digest][]*Entry), algorithms: make(map[digest.Algorithm]bool),
		cacheRepositories: make(map[string]bool), copies: make(map[digest.Digest][]*Entry), bases: make(map[shortHash][]base),
		variants: make(map[digest.Digest]bool), layers: make(map[digest.Digest][]*Entry), diffIDs: make(map[shortHash][]*Entry),
	}
	l.unlisted.Capacity = maxUnlisted
	for i := range l.entries {
		l.add(&l.entries[i])
	}
	return l
}

func (l *List) add(e *Entry) {
	if e.IsOfCache() {
		l.cacheRepositories[e.Repository()] = true
	}
	if e.Named() == "" {
		l.byName[e.Image] = e
	}
	for _, d := range e.Digests() {
		// The most specific entry comes first, because the client sees its reason.
		position := len(l.byDigest[d])
		if e.IsOfCache() && (d == e.Named() || position == 0 || !l.byDigest[d][0].IsOfCache()) {
			position = 0
		}
		l.byDigest[d] = slices.Insert(l.byDigest[d], position, e)
		if d.Validate() == nil {
			l.algorithms[d.Algorithm()] = true
		}
	}
	l.addFingerprints(e)
	l.addLayers(e)
}

// With returns a List that also has further entries.
func (l *List) With(entries ...Entry) *List { return New(slices.Concat(l.Entries(), entries)...) }

// Entries returns the entries, which the caller must not change.
func (l *List) Entries() []Entry {
	if l == nil {
		return nil
	}
	return l.entries
}

// IsEmpty reports whether the list blocks nothing.
func (l *List) IsEmpty() bool { return len(l.Entries()) == 0 }

var empty = New()

// Place says under which name a client requests something. The zero value matches only the
// registry-wide entries.
type Place struct {
	Repository string // the name in the storage
	Tag        string // "" for a request by digest
	IsCached   bool   // the repository belongs to the cache
	// OnlyRegistryWide ignores the entries that apply to this repository alone.
	OnlyRegistryWide bool
}

// PlaceOf returns the Place of a stored manifest, for a caller that does not know which
// repositories the configuration mirrors.
func (l *List) PlaceOf(repository string, m *db.Manifest) Place {
	return Place{Repository: repository, IsCached: m.Origin != "" || cmp.Or(l, empty).cacheRepositories[repository]}
}

// AppliesAt reports whether the entry can cover anything at a place.
func (e *Entry) AppliesAt(p Place) bool {
	if e.IsOfCache() {
		return p.IsCached
	}
	return e.IsRegistryWide() || (e.Repository() == p.Repository && !p.OnlyRegistryWide)
}

// identity holds the digests by which an entry can name a manifest.
type identity struct {
	digests []digest.Digest // of the manifest itself, one for each algorithm
	config  digest.Digest
	layers  []digest.Digest // the blobs that it lists, if an entry blocks them
}

func (l *List) identify(m *db.Manifest, doc *db.Document) identity {
	id := identity{digests: l.DigestsOf(m)}
	if doc.Config != nil {
		id.config = doc.Config.Digest
	}
	for _, r := range doc.References {
		if l.layers[r.Digest] != nil {
			id.layers = append(id.layers, r.Digest)
		}
	}
	return id
}

// DigestsOf hashes a manifest with every algorithm that the entries use, so that a manifest that is
// blocked by its SHA-256 digest is also refused under its SHA-512 digest.
func (l *List) DigestsOf(m *db.Manifest) []digest.Digest {
	digests := []digest.Digest{m.Digest}
	for a := range cmp.Or(l, empty).algorithms {
		if a != m.Digest.Algorithm() {
			digests = append(digests, a.FromBytes(m.Content))
		}
	}
	return digests
}

// naming returns the entries that cover the place's repository or tag, a manifest's digest, its
// configuration, or one of its layers.
func (l *List) naming(p Place, id identity) (entries []*Entry) {
	if l.IsEmpty() {
		return nil
	}
	add := func(e *Entry) {
		if e != nil && e.AppliesAt(p) && !slices.Contains(entries, e) {
			entries = append(entries, e)
		}
	}
	add(l.byName[p.Repository])
	if p.Tag != "" {
		add(l.byName[p.Repository+":"+p.Tag])
	}
	for _, d := range id.digests {
		for _, e := range l.byDigest[d] {
			add(e)
		}
	}
	for _, e := range l.byDigest[id.config] {
		if e.IsRegistryWide() { // For the other kinds, the digest names a blob.
			add(e)
		}
	}
	for _, d := range id.layers {
		for _, e := range l.layers[d] {
			add(e)
		}
	}
	return entries
}

// OfName returns the entry that refuses a manifest whose content is unknown, or nil. Without
// digests, it judges only the repository and the tag.
func (l *List) OfName(p Place, digests ...digest.Digest) *Entry {
	if entries := l.naming(p, identity{digests: digests}); len(entries) > 0 {
		return entries[0]
	}
	return nil
}

// byDigestAlone returns the verdict for a manifest if that does not depend on its content.
func (l *List) byDigestAlone(p Place, d digest.Digest) (e *Entry, isDecided bool) {
	e = l.OfName(p, d)
	return e, e != nil || l.IsEmpty() || l.isUnlisted(d)
}

func (l *List) isUnlisted(d digest.Digest) bool {
	_, isUnlisted := l.unlisted.Get(d)
	return isUnlisted
}

// noteIfUnlisted takes a manifest that neither a fingerprint nor its platforms can get refused.
func (l *List) noteIfUnlisted(id identity) {
	isListed := func(d digest.Digest) bool { return l.byDigest[d] != nil }
	if len(id.layers) == 0 && !isListed(id.config) && !slices.ContainsFunc(id.digests, isListed) {
		// The digest may be a part of a request's URL, which the cache must not retain.
		l.unlisted.Put(digest.Digest(strings.Clone(string(id.digests[0]))), struct{}{}, 1)
	}
}

// OfBlob returns the entry that refuses a blob, or nil. Only the kinds Cache and Purged hide blobs.
func (l *List) OfBlob(p Place, d digest.Digest) *Entry {
	for _, e := range l.naming(p, identity{digests: []digest.Digest{d}}) {
		if e.IsOfCache() || e.Kind() == Purged {
			return e
		}
	}
	return nil
}

// Check returns the refusal of an entry, or nil if the entry is nil.
func Check(e *Entry) error {
	if e == nil {
		return nil
	}
	return e.Refusal()
}
