package denylist

import (
	"cmp"
	"hash/crc32"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// List looks up entries. It never changes, and is safe for concurrent use. A nil List is empty.
type List struct {
	entries           []Entry
	byName            map[string]*Entry // the cache's repositories, and its tags as REPOSITORY:TAG
	byDigest          map[digest.Digest][]*Entry
	algorithms        map[digest.Algorithm]bool // of the digests in byDigest
	cacheRepositories map[string]bool           // those that an entry of the kind Cache names
	copies            map[digest.Digest]*Entry  // by fingerprint
	bases             map[string][]base         // by the hash of their layers

	// unlisted is a direct-mapped cache of the manifests that have no digest in byDigest. It saves
	// parsing them for each pull.
	unlisted [4096]atomic.Pointer[digest.Digest]
}

// New returns the List of some entries.
func New(entries ...Entry) *List {
	l := &List{
		entries: slices.Clone(entries), byName: make(map[string]*Entry), byDigest: make(map[digest.Digest][]*Entry), algorithms: make(map[digest.Algorithm]bool),
		cacheRepositories: make(map[string]bool), copies: make(map[digest.Digest]*Entry), bases: make(map[string][]base),
	}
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
}

// PlaceOf returns the Place of a stored manifest, for a caller that does not know which
// repositories the configuration mirrors.
func (l *List) PlaceOf(repository string, m *db.Manifest) Place {
	return Place{Repository: repository, IsCached: m.Origin != "" || cmp.Or(l, empty).cacheRepositories[repository]}
}

func (e *Entry) appliesAt(p Place) bool {
	if e.IsOfCache() {
		return p.IsCached
	}
	return e.IsRegistryWide() || e.Repository() == p.Repository
}

// Identity holds the digests by which an entry can cover a manifest.
type Identity struct {
	Digests   []digest.Digest // of the manifest itself, one for each algorithm
	Config    digest.Digest
	Platforms []digest.Digest // of an index; see the function Platforms
}

// Identify returns the Identity of a manifest.
func (l *List) Identify(m *db.Manifest) Identity {
	doc := m.Document()
	id := Identity{Digests: l.DigestsOf(m), Platforms: Platforms(doc)}
	if doc.Config != nil {
		id.Config = doc.Config.Digest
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

// Naming returns the entries that cover the place's repository or tag, a manifest's digest, or its
// configuration. It ignores the platforms of an index.
func (l *List) Naming(p Place, id Identity) (entries []*Entry) {
	if l.IsEmpty() {
		return nil
	}
	add := func(e *Entry) {
		if e != nil && e.appliesAt(p) && !slices.Contains(entries, e) {
			entries = append(entries, e)
		}
	}
	add(l.byName[p.Repository])
	if p.Tag != "" {
		add(l.byName[p.Repository+":"+p.Tag])
	}
	for _, d := range id.Digests {
		for _, e := range l.byDigest[d] {
			add(e)
		}
	}
	for _, e := range l.byDigest[id.Config] {
		if e.IsRegistryWide() { // For the other kinds, the digest names a blob.
			add(e)
		}
	}
	return entries
}

// OfName returns the entry that refuses a manifest whose content is unknown, or nil. Without
// digests, it judges only the repository and the tag.
func (l *List) OfName(p Place, digests ...digest.Digest) *Entry {
	return l.Of(p, Identity{Digests: digests})
}

// Of returns the entry that refuses a manifest, or nil. An index is also refused if all of its
// platforms are.
func (l *List) Of(p Place, id Identity) *Entry {
	if entries := l.Naming(p, id); len(entries) > 0 {
		return entries[0]
	}
	isServed := func(platform digest.Digest) bool { return l.OfName(p, platform) == nil }
	if len(id.Platforms) == 0 || slices.ContainsFunc(id.Platforms, isServed) {
		return nil
	}
	return l.OfName(p, id.Platforms...)
}

// OfManifest is like Of, but takes the manifest itself.
func (l *List) OfManifest(p Place, m *db.Manifest) *Entry {
	if l.IsEmpty() {
		return nil
	}
	slot := &l.unlisted[crc32.ChecksumIEEE([]byte(m.Digest))%uint32(len(l.unlisted))]
	if d := slot.Load(); d != nil && *d == m.Digest {
		return l.OfName(p)
	}
	id := l.Identify(m)
	isListed := func(d digest.Digest) bool { return l.byDigest[d] != nil }
	if !isListed(id.Config) && !slices.ContainsFunc(id.Digests, isListed) && !slices.ContainsFunc(id.Platforms, isListed) {
		slot.Store(new(m.Digest))
	}
	return l.Of(p, id)
}

// OfBlob returns the entry that refuses a blob, or nil. Only the kinds Cache and Purged hide blobs.
func (l *List) OfBlob(p Place, d digest.Digest) *Entry {
	for _, e := range l.Naming(p, Identity{Digests: []digest.Digest{d}}) {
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

// Platforms returns the manifests that an index lists, except for BuildKit's attestations.
func Platforms(index *db.Document) (platforms []digest.Digest) {
	for _, d := range index.Manifests {
		if db.IsManifestType(d.MediaType) && !isListedAsAttestation(d) {
			platforms = append(platforms, d.Digest)
		}
	}
	return platforms
}

// isListedAsAttestation also checks the platform, because runtimes ignore the annotation.
func isListedAsAttestation(d v1.Descriptor) bool {
	return d.Annotations["vnd.docker.reference.type"] == "attestation-manifest" && d.Platform != nil && d.Platform.OS == "unknown"
}
