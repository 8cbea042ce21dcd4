package search

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Rebuilds describes the tagged images whose own pages warn that a certain tag has moved on from
// their base. It is incomplete unless deleted_bases is 0 and the flags are false.
type Rebuilds struct {
	Repositories []RebuildRepository `json:"repositories"` // sorted by name
	Count        int                 `json:"count"`        // the number of tags in all repositories
	// The number of further tags that get only a remark, because the moved tag is latest, and their
	// base still has another tag.
	Remarks int `json:"remarks"`
	// The number of the tag's earlier images that are deleted. What is built on them is unknown.
	DeletedBases int `json:"deleted_bases"`
	// The tag's history has reached its limit, so still earlier images may be forgotten.
	HistoryFull bool `json:"history_full,omitempty"`
	// The search index lacks repositories, or the tag's last move.
	Pending bool `json:"pending,omitempty"`
}

// RebuildRepository describes the tags of one repository that need a rebuild.
type RebuildRepository struct {
	Name string    `json:"name"`
	Tags []Rebuild `json:"tags"` // the newest image first
}

// Rebuild describes a tag that needs a rebuild.
type Rebuild struct {
	Tag       string        `json:"tag"`
	Digest    digest.Digest `json:"digest"`              // for an index, that of the first outdated platform
	Platforms []string      `json:"platforms,omitempty"` // the outdated platforms of an index
	Pushed    time.Time     `json:"pushed"`
}

// Rebuilds finds the images for which Bases has a warning about the tag of base, whose digest must
// be the tag's current one. If platform is not "", the tag must have moved on to that manifest. The
// caller checks that the tag's repository is visible.
func (x *Index) Rebuilds(ctx context.Context, base images.ImageRef, platform digest.Digest, visible func(repository string) bool) (*Rebuilds, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	result := &Rebuilds{Repositories: []RebuildRepository{}, Pending: v.pending > 0}
	own := v.repository(base.Repository)
	i := slices.IndexFunc(own.tags, func(t tag) bool { return t.name == base.Tag && t.digest == base.Digest })
	if i < 0 {
		result.Pending = true
		return result, nil
	}
	moving := movingTag{own, &own.tags[i]}
	result.DeletedBases = moving.countDeleted()
	result.HistoryFull = moving.tag.isHistoryFull
	moves := moving.movesOf(v.repositories, visible, platform)
	for _, r := range v.repositories {
		result.add(r, moves)
	}
	return result, nil
}

// movingTag is a tag whose earlier images are the bases of a query.
type movingTag struct {
	repository *repository
	tag        *tag
}

func (t movingTag) hasNamed(f found) bool {
	return f.repository == t.repository && slices.Contains(t.repository.movingTags[f.manifest.config], t.tag)
}

// countDeleted counts the manifests in the tag's history that are no longer bases. A deleted index
// does not count while it can be restored, and all of its entries are stored.
func (t movingTag) countDeleted() int {
	isGone := func(d digest.Digest) bool { return t.repository.find(d) == nil }
	deleted := make(map[digest.Digest]bool)
	for _, d := range t.tag.former {
		children := t.repository.deleted[d].children
		if isGone(d) && (len(children) == 0 || slices.ContainsFunc(children, isGone)) {
			deleted[d] = true
		}
	}
	return len(deleted)
}

// movesOf returns the images whose pages mention the tag. The value is true for a warning.
func (t movingTag) movesOf(repositories []*repository, visible func(string) bool, platform digest.Digest) map[*manifest]bool {
	candidates := t.candidates(repositories)
	lineages := make([]*lineage, len(candidates))
	for i, m := range candidates {
		lineages[i] = &m.lineage
	}
	related := relativesOf(repositories, visible, lineages...)
	moves := make(map[*manifest]bool)
	for _, m := range candidates {
		ancestors := slices.DeleteFunc(related.ancestors(&m.lineage), func(f found) bool { return !t.hasNamed(f) })
		for _, c := range describeCopies(related.withoutEarlierBuilds(ancestors, &m.lineage, m.config), &m.lineage) {
			for _, move := range c.moved {
				if move.Tag == t.tag.name && (platform == "" || move.To == platform) {
					moves[m] = moves[m] || move.Warning
				}
			}
		}
	}
	return moves
}

// candidates returns the images that begin with the layers of an image that the tag has named.
func (t movingTag) candidates(repositories []*repository) (list []*manifest) {
	isTop := make(map[uint64]bool)
	for i := range t.repository.manifests {
		if m := &t.repository.manifests[i]; t.hasNamed(found{repository: t.repository, manifest: m}) {
			isTop[m.lineage.top] = true
		}
	}
	for _, r := range repositories {
		for i := range r.manifests {
			if m := &r.manifests[i]; slices.ContainsFunc(m.lineage.layers, func(hash uint64) bool { return isTop[hash] }) {
				list = append(list, m)
			}
		}
	}
	return list
}

// add adds the tags of a repository, given the result of movesOf.
func (result *Rebuilds) add(r *repository, moves map[*manifest]bool) {
	var list []Rebuild
	for i := range r.tags {
		t := &r.tags[i]
		if t.isCache() {
			continue
		}
		var outdated []*manifest
		hasRemark := false
		for _, m := range t.images {
			if isWarning, isMentioned := moves[m]; isWarning {
				outdated = append(outdated, m)
			} else if isMentioned {
				hasRemark = true
			}
		}
		if len(outdated) > 0 {
			list = append(list, describeRebuild(t, outdated))
		} else if hasRemark {
			result.Remarks++
		}
	}
	if len(list) > 0 {
		slices.SortFunc(list, func(a, b Rebuild) int { return cmp.Or(b.Pushed.Compare(a.Pushed), cmp.Compare(a.Tag, b.Tag)) })
		result.Repositories = append(result.Repositories, RebuildRepository{r.name, list})
		result.Count += len(list)
	}
}

func describeRebuild(t *tag, outdated []*manifest) Rebuild {
	rebuild := Rebuild{Tag: t.name, Digest: outdated[0].digest, Pushed: outdated[0].pushed.Time().UTC()}
	for _, m := range outdated {
		if m.digest != t.digest && m.platform() != "" {
			rebuild.Platforms = append(rebuild.Platforms, m.platform())
		}
	}
	return rebuild
}
