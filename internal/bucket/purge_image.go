package bucket

import (
	"context"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// FindImage returns the parts of a manifest, of its platforms, and of their attachments, as the
// snapshots have them. The result is empty if no snapshot has any of these manifests.
func (b *Backup) FindImage(ctx context.Context, repository string, d digest.Digest) (map[digest.Digest]gc.Parts, error) {
	_, h, err := b.ownHistory(ctx)
	if err != nil {
		return nil, err
	}
	return b.findImage(ctx, h, Purge{Repository: repository, Digest: d})
}

// findImage is like FindImage, but omits the manifests in request.Kept, with their dependents.
func (b *Backup) findImage(ctx context.Context, h *layout.History, request Purge) (map[digest.Digest]gc.Parts, error) {
	g, err := b.readGraph(ctx, h, request.Repository)
	if err != nil {
		return nil, err
	}
	image := make(map[digest.Digest]gc.Parts)
	walk([]digest.Digest{request.Digest}, func(d digest.Digest) []digest.Digest {
		if slices.Contains(request.Kept, d) {
			return nil
		}
		if parts, ok := g.parts[d]; ok {
			image[d] = parts
		}
		return slices.Concat(g.parts[d].Children, g.attached[d])
	})
	return image, nil
}

// walk calls visit once for each root, and for each digest that visit returns.
func walk(roots []digest.Digest, visit func(digest.Digest) []digest.Digest) {
	seen := make(map[digest.Digest]bool)
	for queue := slices.Clone(roots); len(queue) > 0; queue = queue[1:] {
		if d := queue[0]; !seen[d] {
			seen[d] = true
			queue = append(queue, visit(d)...)
		}
	}
}

// imageGraph holds the manifests that a repository has in any snapshot.
type imageGraph struct {
	repository string // "" for all repositories
	parts      map[digest.Digest]gc.Parts
	// These fields are keyed by a manifest too.
	repositories map[digest.Digest][]string
	attached     map[digest.Digest][]digest.Digest
	attestations map[digest.Digest][]digest.Digest // as its indexes list them
	platforms    map[digest.Digest][]digest.Digest
}

func (b *Backup) readGraph(ctx context.Context, h *layout.History, repository string) (imageGraph, error) {
	var mu sync.Mutex
	g := imageGraph{
		repository: repository, parts: make(map[digest.Digest]gc.Parts), repositories: make(map[digest.Digest][]string),
		attached: make(map[digest.Digest][]digest.Digest), attestations: make(map[digest.Digest][]digest.Digest), platforms: make(map[digest.Digest][]digest.Digest),
	}
	_, err := b.bucket.EachLine(ctx, h.Entries, make(map[string]bool), func(_ string, l *layout.Line) {
		mu.Lock()
		defer mu.Unlock()
		g.add(l)
	})
	return g, err
}

func (g imageGraph) includes(repository string) bool {
	return g.repository == "" || g.repository == repository
}

func (g imageGraph) add(l *layout.Line) {
	if m := l.Manifest; m != nil && g.includes(m.Repository) {
		// Optional parts differ between snapshots.
		known := g.parts[m.Digest]
		g.parts[m.Digest] = gc.Parts{Blobs: union(known.Blobs, m.Blobs), Children: union(known.Children, m.Children)}
		if !slices.Contains(g.repositories[m.Digest], m.Repository) {
			g.repositories[m.Digest] = append(g.repositories[m.Digest], m.Repository)
			g.addDocument(m)
		}
	}
	if t := l.Tag; t != nil && g.includes(t.Repository) {
		if image := images.AttachedTo(t.Name); image != "" {
			for _, state := range slices.Concat(t.States, t.Deleted) {
				g.attached[image] = append(g.attached[image], state.Digest)
			}
		}
	}
}

func (g imageGraph) addDocument(m *layout.Manifest) {
	doc, err := db.ParseDocument(m.Content(), m.MediaType)
	if err != nil {
		return
	}
	if doc.Subject != "" {
		g.attached[doc.Subject] = append(g.attached[doc.Subject], m.Digest)
	}
	if doc.IsIndex() {
		g.platforms[m.Digest] = denylist.Platforms(doc)
	}
	for _, entry := range doc.Manifests {
		if subject := ociindex.Subject(entry); ociindex.IsAttestation(entry) {
			g.attestations[subject] = append(g.attestations[subject], entry.Digest)
		}
	}
}

// union returns the valid digests of both lists, sorted. A damaged snapshot can have invalid ones.
func union(a, b []digest.Digest) []digest.Digest {
	all := slices.DeleteFunc(slices.Concat(a, b), func(d digest.Digest) bool { return db.ValidateDigest(d) != nil })
	slices.Sort(all)
	return slices.Compact(all)
}
