package bucket

import (
	"context"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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
	var mu sync.Mutex
	g := imageGraph{repository: request.Repository, parts: make(map[digest.Digest]gc.Parts), attached: make(map[digest.Digest][]digest.Digest)}
	_, err := b.bucket.EachLine(ctx, h.Entries, make(map[string]bool), func(_ string, l *layout.Line) {
		mu.Lock()
		defer mu.Unlock()
		g.add(l)
	})
	if err != nil {
		return nil, err
	}
	image := make(map[digest.Digest]gc.Parts)
	seen := make(map[digest.Digest]bool)
	for queue := []digest.Digest{request.Digest}; len(queue) > 0; queue = queue[1:] {
		d := queue[0]
		if seen[d] || slices.Contains(request.Kept, d) {
			continue
		}
		seen[d] = true
		if parts, ok := g.parts[d]; ok {
			image[d] = parts
		}
		queue = append(append(queue, g.parts[d].Children...), g.attached[d]...)
	}
	return image, nil
}

// imageGraph holds the manifests that a repository has in any snapshot.
type imageGraph struct {
	repository string
	parts      map[digest.Digest]gc.Parts
	attached   map[digest.Digest][]digest.Digest // the attachments of each manifest
}

func (g imageGraph) add(l *layout.Line) {
	if m := l.Manifest; m != nil && m.Repository == g.repository {
		// Optional parts differ between snapshots.
		known := g.parts[m.Digest]
		g.parts[m.Digest] = gc.Parts{Blobs: union(known.Blobs, m.Blobs), Children: union(known.Children, m.Children)}
		if doc, err := db.ParseDocument(m.Content(), m.MediaType); err == nil && doc.Subject != "" {
			g.attached[doc.Subject] = append(g.attached[doc.Subject], m.Digest)
		}
	}
	if t := l.Tag; t != nil && t.Repository == g.repository {
		if image := images.AttachedTo(t.Name); image != "" {
			for _, state := range slices.Concat(t.States, t.Deleted) {
				g.attached[image] = append(g.attached[image], state.Digest)
			}
		}
	}
}

// union returns the valid digests of both lists, sorted. A damaged snapshot can have invalid ones.
func union(a, b []digest.Digest) []digest.Digest {
	all := slices.DeleteFunc(slices.Concat(a, b), func(d digest.Digest) bool { return db.ValidateDigest(d) != nil })
	slices.Sort(all)
	return slices.Compact(all)
}
