package web

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// commitTag matches a tag that is named after a commit. A number alone may be a date or a build.
var (
	commitTag = regexp.MustCompile(`^(sha-|git-)?[0-9a-f]{7,64}$`)
	numberTag = regexp.MustCompile(`^\d+$`)
)

// commitsLast orders the tags of commits after all others, because their order means nothing.
func commitsLast(a, b string) int {
	rank := func(tag string) int {
		if len(tag) >= 7 && commitTag.MatchString(tag) && !numberTag.MatchString(tag) {
			return 1
		}
		return 0
	}
	return rank(a) - rank(b)
}

// commandCandidates returns the tags from which a repository's pull command is chosen, whatever the
// page and its order: the tag that the filter names, or else "latest", and then the newest tags. It
// reorders tags.
func (h *Handler) commandCandidates(r *route.Request, v *RepositoryPage, tags []images.TagEntry, signatures map[digest.Digest]string) ([]TagLine, error) {
	const maxNewest = 10
	var candidates []images.TagEntry
	if i := slices.IndexFunc(tags, func(t images.TagEntry) bool { return t.Name == cmp.Or(v.Search, "latest") }); i >= 0 {
		candidates = append(candidates, tags[i])
	}
	first(tags, maxNewest, func(a, b images.TagEntry) int { return b.Set.Compare(a.Set) })
	candidates = append(candidates, tags[:min(len(tags), maxNewest)]...)
	unread := slices.DeleteFunc(slices.Clone(candidates), func(t images.TagEntry) bool {
		return slices.ContainsFunc(v.Images, func(l TagLine) bool { return l.Tag == t.Name })
	})
	lines, err := h.tagLines(r.Context(), r.Viewer, v.Name, unread, signatures)
	rank := func(l TagLine) int {
		if i := slices.IndexFunc(candidates, func(t images.TagEntry) bool { return t.Name == l.Tag }); i >= 0 {
			return i
		}
		return len(candidates)
	}
	lines = append(lines, v.Images...)
	slices.SortStableFunc(lines, func(a, b TagLine) int { return rank(a) - rank(b) })
	return lines, err
}
