package untagged

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// graph holds the manifests of a repository, each linked to its parts. It is built from batched
// reads, because calling images.Store.Holds for every manifest would take three requests each.
type graph struct {
	store            *images.Store
	repository       string
	leftovers        bool // whether they count as untagged
	nodes            map[digest.Digest]*node
	tagged, untagged []*node
}

// node is an existing manifest.
type node struct {
	*db.Manifest
	record       *format.Record                // without the content
	references   []unique.Handle[db.Reference] // interned, because images share layers
	parts        []edge
	isPart       bool
	attachedTags []string // the tags that are deleted with this manifest

	// These fields are set only for an untagged image.
	formerTag string
	byDigest  time.Time // the result of pushedByDigest
}

// edge leads from a manifest to one of its parts, which the repository may lack.
type edge struct {
	to       digest.Digest
	platform string // "" for an attachment
}

// readGraph reads the listed manifests of a repository. If each of them has a tag, it reads nothing
// and returns an empty graph.
func readGraph(ctx context.Context, s *images.Store, repository string, manifests *store.List, tags []*db.Tag, leftovers bool) (*graph, error) {
	g := &graph{store: s, repository: repository, leftovers: leftovers, nodes: make(map[digest.Digest]*node)}
	hasTag := make(map[digest.Digest]bool)
	for _, t := range tags {
		if images.AttachedTo(t.Name) == "" {
			hasTag[t.Digest] = true
		}
	}
	digests := digestsOf(manifests)
	if !slices.ContainsFunc(digests, func(d digest.Digest) bool { return !hasTag[d] }) {
		return g, nil
	}
	err := eachRecord(ctx, s, repository, digests, func(d digest.Digest, rec *format.Record) error { return g.add(ctx, d, rec) })
	if err != nil {
		return nil, err
	}
	all := make(map[digest.Digest]bool, len(g.nodes))
	for d := range g.nodes {
		all[d] = true
	}
	for _, t := range tags {
		holds, err := g.linkTag(ctx, t, all)
		if err != nil {
			return nil, err
		}
		hasTag[t.Digest] = hasTag[t.Digest] || holds
	}
	digests = slices.DeleteFunc(digests, func(d digest.Digest) bool { return g.nodes[d] == nil })
	g.linkParts(digests)
	for _, d := range digests {
		switch n := g.nodes[d]; {
		case hasTag[d]:
			g.tagged = append(g.tagged, n)
		case !n.isPart:
			g.untagged = append(g.untagged, n)
		}
	}
	owners, err := g.readBackrefs(ctx)
	if err != nil {
		return nil, err
	}
	if err := g.dropOrphans(ctx, owners); err != nil {
		return nil, err
	}
	slices.SortFunc(g.untagged, func(a, b *node) int { return cmp.Or(b.Pushed.Compare(a.Pushed), cmp.Compare(a.Digest, b.Digest)) })
	return g, g.dropMissingBlobs(ctx)
}

// maxName limits the bytes of a platform name, which comes from a client.
const maxName = 100

// manyBlobs is the number of blobs above which a manifest's missing blobs are dropped at once, so
// that foreign layers, which cost their pusher nothing, cannot fill the memory.
const manyBlobs = 1000

func (g *graph) add(ctx context.Context, d digest.Digest, rec *format.Record) error {
	if !db.Visible(rec) {
		return nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return err
	}
	doc, err := g.store.DB().Document(ctx, d, rec)
	if err != nil {
		return err
	}
	m.ArtifactType = db.Abridge(m.ArtifactType)
	n := &node{Manifest: m}
	for _, r := range doc.References {
		r.MediaType = "" // It can have any length.
		n.references = append(n.references, unique.Make(r))
	}
	n.record = &format.Record{State: rec.State, Timestamp: rec.Timestamp, Mtime: rec.Mtime}
	for _, entry := range doc.Manifests {
		e := edge{to: entry.Digest}
		if ociindex.HasPlatform(entry) {
			name := images.PlatformName(entry.Platform)
			e.platform = strings.Clone(name[:min(len(name), maxName)])
		}
		n.parts = append(n.parts, e)
	}
	g.nodes[d] = n
	if len(doc.Manifests) == 0 && len(n.references) > manyBlobs {
		return g.dropMissingBlobsOf(ctx, n)
	}
	return nil
}

// linkTag makes the manifest of an attached tag a part of its image. It reports whether the tag
// instead keeps its manifest, as an ordinary tag does. all has the digests of g.nodes.
func (g *graph) linkTag(ctx context.Context, t *db.Tag, all map[digest.Digest]bool) (holds bool, err error) {
	image := g.nodes[images.AttachedTo(t.Name)]
	if image == nil || t.Digest == "" {
		return true, nil
	}
	image.attachedTags = append(image.attachedTags, t.Name)
	if image.Digest == t.Digest {
		return g.digestTagHolds(ctx, t, all)
	}
	image.parts = append(image.parts, edge{to: t.Digest})
	return false, nil
}

// digestTagHolds reports whether a digest tag would keep its manifest without all other manifests.
func (g *graph) digestTagHolds(ctx context.Context, t *db.Tag, all map[digest.Digest]bool) (bool, error) {
	if g.leftovers {
		h, err := g.holds(ctx, t.Digest, nil)
		if err != nil {
			return false, err
		}
		if h.Leftover {
			return false, nil
		}
	}
	h, err := g.holds(ctx, t.Digest, all)
	return h.Holder == t.Name, err
}

// linkParts links each referrer to its subject, and marks all parts.
func (g *graph) linkParts(digests []digest.Digest) {
	for _, d := range digests {
		if subject := g.nodes[g.nodes[d].Subject]; subject != nil {
			subject.parts = append(subject.parts, edge{to: d})
		}
	}
	for _, n := range g.nodes {
		for _, e := range n.parts {
			if part := g.nodes[e.to]; part != nil {
				part.isPart = true
			}
		}
	}
}

// dropMissingBlobs keeps the sizes of untagged images from including blobs that the repository
// lacks, such as foreign layers, or layers that a mirror has not fetched.
func (g *graph) dropMissingBlobs(ctx context.Context) error {
	for _, e := range g.withParts(g.untagged...) {
		if err := g.dropMissingBlobsOf(ctx, g.nodes[e.to]); err != nil {
			return err
		}
	}
	return nil
}

func (g *graph) dropMissingBlobsOf(ctx context.Context, n *node) error {
	var stored []unique.Handle[db.Reference]
	for _, handle := range n.references {
		if r := handle.Value(); (r.Optional || r.Child) && g.nodes[r.Digest] == nil {
			_, found, err := g.store.Link(ctx, g.repository, r.Digest)
			if err != nil {
				return err
			}
			if !found {
				continue
			}
		}
		stored = append(stored, handle)
	}
	n.references = stored
	return nil
}

// withParts returns an edge to each root, and then to each of their direct and indirect parts.
func (g *graph) withParts(roots ...*node) (found []edge) {
	seen := make(map[digest.Digest]bool)
	visit := func(e edge) {
		if g.nodes[e.to] != nil && !seen[e.to] {
			seen[e.to] = true
			found = append(found, e)
		}
	}
	for _, n := range roots {
		visit(edge{to: n.Digest})
	}
	for i := 0; i < len(found); i++ {
		for _, e := range g.nodes[found[i].to].parts {
			visit(e)
		}
	}
	return found
}

// contents returns the size of each manifest and blob that the roots consist of.
func (g *graph) contents(roots ...*node) map[digest.Digest]int64 {
	sizes := make(map[digest.Digest]int64)
	for _, e := range g.withParts(roots...) {
		n := g.nodes[e.to]
		sizes[n.Digest] = n.Size
		for _, r := range n.references {
			sizes[r.Value().Digest] = r.Value().Size
		}
	}
	return sizes
}

func sum(sizes map[digest.Digest]int64) (bytes int64) {
	for _, size := range sizes {
		bytes += size
	}
	return bytes
}

// amount measures the selected untagged images.
func (g *graph) amount(selected func(digest.Digest) bool) Amount {
	var chosen []*node
	others := slices.Clone(g.tagged)
	for _, n := range g.untagged {
		if selected(n.Digest) {
			chosen = append(chosen, n)
		} else {
			others = append(others, n)
		}
	}
	if len(chosen) == 0 {
		return Amount{}
	}
	sizes := g.contents(chosen...)
	for d := range g.contents(others...) {
		delete(sizes, d)
	}
	return Amount{Images: len(chosen), Bytes: sum(sizes)}
}

func (g *graph) total() Amount { return g.amount(func(digest.Digest) bool { return true }) }

func (g *graph) holds(ctx context.Context, d digest.Digest, ignored map[digest.Digest]bool) (images.Holds, error) {
	rec, err := g.store.DB().Records().Read(ctx, db.ManifestKey(g.repository, d))
	if err != nil {
		return images.Holds{}, err
	}
	if !db.Visible(rec) {
		return images.Holds{}, nil
	}
	return g.store.Holds(ctx, images.HoldQuery{Repository: g.repository, Digest: d, Record: rec, IgnoredManifests: ignored})
}

// digestsOf decodes a list of manifests, except for entries that only a newer release can read.
func digestsOf(manifests *store.List) (digests []digest.Digest) {
	for e := range manifests.All() {
		if d, err := db.UnpackDigest(e.Name); err == nil {
			digests = append(digests, d)
		}
	}
	return digests
}

// eachRecord calls f with the record of each manifest, which is nil if it has never existed.
func eachRecord(
	ctx context.Context, s *images.Store, repository string, digests []digest.Digest, f func(digest.Digest, *format.Record) error,
) error {
	keys := make([]string, len(digests))
	for i, d := range digests {
		keys[i] = db.ManifestKey(repository, d)
	}
	return s.DB().Records().EachRecord(ctx, keys, func(i int, rec *format.Record) error { return f(digests[i], rec) })
}
