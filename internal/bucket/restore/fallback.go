package restore

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// maxDepth limits the nesting of indexes, because the indexes in a tampered backup could form a
// cycle.
const maxDepth = 16

// image returns the manifest d and, for an index, all manifests below it. It returns nil if lookup
// does not find one of these manifests, or if the bucket lacks one of their blobs.
func image(d digest.Digest, lookup func(digest.Digest) *manifest) []*manifest {
	var all []*manifest
	visited := make(map[digest.Digest]bool)
	var visit func(d digest.Digest, depth int) bool
	visit = func(d digest.Digest, depth int) bool {
		if visited[d] {
			return true
		}
		m := lookup(d)
		if m == nil || m.missing != "" || depth > maxDepth {
			return false
		}
		visited[d], all = true, append(all, m)
		return !slices.ContainsFunc(m.children, func(child digest.Digest) bool { return !visit(child, depth+1) })
	}
	if !visit(d, 0) {
		return nil
	}
	return all
}

func (r *repository) isIncomplete(t tag) bool {
	return t.digest != "" && image(t.digest, r.manifest) == nil
}

// resolve removes from the catalog the images whose blobs are not all in the bucket. It resets each
// tag of such an image to the tag's last complete image.
func (s *Source) resolve(ctx context.Context, h *layout.History) error {
	names := slices.Sorted(maps.Keys(s.repositories))
	var affected []string
	for _, name := range names {
		if r := s.repositories[name]; slices.ContainsFunc(r.tags, r.isIncomplete) {
			affected = append(affected, name)
		}
	}
	earlier, err := s.loadEarlier(ctx, h, affected)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := s.resolveRepository(name, earlier.repositories[name]); err != nil {
			return err
		}
	}
	return nil
}

// loadEarlier reads the given repositories from the snapshots that precede the chosen one, newest
// first. fallBack needs them to find a tag's last complete image. The chosen snapshot may no longer
// have that image, or the image may have dropped out of the tag's history, whose length is limited.
func (s *Source) loadEarlier(ctx context.Context, h *layout.History, repositories []string) (*catalog, error) {
	c := newCatalog(s.spool, func(name string) bool { _, ok := slices.BinarySearch(repositories, name); return ok })
	if len(repositories) == 0 {
		return c, nil
	}
	c.seen = s.seen
	for _, e := range slices.Backward(h.Chain(s.Snapshot)) {
		if e.Sequence < s.Snapshot.Sequence {
			if _, err := s.load(ctx, c, e.Name); err != nil && !isUnreadable(err) {
				return nil, err
			}
		}
	}
	return c, nil
}

func (s *Source) resolveRepository(name string, earlier *repository) error {
	r := s.repositories[name]
	var complete []*manifest
	reported := make(map[digest.Digest]bool)
	for i, t := range r.tags {
		if !r.isIncomplete(t) {
			continue
		}
		needed, err := s.fallBack(&r.tags[i], r, earlier)
		if err != nil {
			return err
		}
		complete, reported[t.digest] = append(complete, needed...), true
		reason := "the bucket lacks some of its blobs, so the tag is left out"
		if now := r.tags[i]; now.digest != "" {
			reason = fmt.Sprintf("the bucket lacks some of its blobs, so the tag goes back to %s of %s", now.digest, now.set.UTC().Format(time.RFC3339))
		}
		s.Skipped = append(s.Skipped, images.Problem{Repository: name, Tag: t.name, Digest: t.digest, Reason: reason})
	}
	for _, m := range r.manifests {
		if image(m.digest, r.manifest) != nil {
			complete = append(complete, m)
		} else if !reported[m.digest] {
			s.Skipped = append(s.Skipped, images.Problem{Repository: name, Digest: m.digest, Reason: "the bucket lacks some of its blobs, so it is left out"})
		}
	}
	r.manifests = complete
	if len(complete) == 0 {
		delete(s.repositories, name)
	}
	r.sortManifests()
	slices.SortFunc(r.tags, func(a, b tag) int { return cmp.Or(a.pushed.Compare(b.pushed), cmp.Compare(a.name, b.name)) })
	return nil
}

// fallBack resets a tag to the newest image in its history whose blobs are all in the bucket, and
// returns the manifests of that image. It does not look further back than the last deletion of the
// tag.
func (s *Source) fallBack(t *tag, r, earlier *repository) (needed []*manifest, err error) {
	line, err := s.readTag(*t)
	if err != nil {
		return nil, err
	}
	// If the tag's history has reached its maximum length, add the dropped entries back from
	// earlier snapshots. A shorter history has lost nothing, and must not be extended. An earlier
	// snapshot may hold an unrelated tag with the same name, if a previous restore left that tag
	// out and the name was then reused.
	isTruncated := len(line.States) > images.MaxHistory
	for _, old := range cmp.Or(earlier, &repository{}).tags {
		if isTruncated && old.name == t.name {
			oldLine, err := s.readTag(old)
			if err != nil {
				return nil, err
			}
			oldest := line.States[len(line.States)-1].Set
			line.States = append(line.States, slices.DeleteFunc(oldLine.States, func(c images.TagChange) bool { return !c.Set.Before(oldest) })...)
		}
	}
	lookup := func(d digest.Digest) *manifest { return cmp.Or(r.manifest(d), earlier.manifest(d)) }
	for ; len(line.States) > 0 && line.States[0].Digest != ""; line.States = line.States[1:] {
		needed = image(line.States[0].Digest, lookup)
		if needed != nil {
			break
		}
	}
	t.digest = ""
	if needed == nil {
		line.States = nil
	} else {
		// The tag now points to an older image, but it keeps the time of its latest push. If it
		// took the older image's push time, a retention rule that keeps the newest tags might
		// delete it.
		line.Pushed = t.pushed
		line.Listed = time.Time{}
		t.digest, t.set = line.States[0].Digest, line.States[0].Set
	}
	t.line, err = s.spool.appendLine(statefile.Line{Tag: line})
	return needed, err
}
