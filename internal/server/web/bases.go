package web

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// baseWait returns how long an image's page waits for the search index. Even a script waits only
// briefly, because it may not need the bases.
func baseWait(r *route.Request) time.Duration {
	if r.WantsJSON() {
		return 2 * time.Second
	}
	return listWait
}

// addBases fills in the bases of the shown image.
func (h *Handler) addBases(ctx context.Context, viewer *access.Viewer, v *Image, shown images.ImageRef, config *v1.Image, wait time.Duration) {
	bases, isComplete := h.opt.Search.Bases(ctx, shown, config, viewer.MayPull, wait)
	v.BasePending = !isComplete
	v.Bases = display.FirstRows(bases, maxRows, "bases", &v.Notices)
	if len(bases) > 0 {
		v.Base = &bases[0]
	}
	v.MovedTags = joinMoves(movedTags(bases))

	var others []digest.Digest
	for _, p := range v.Platforms {
		if !p.Selected {
			others = append(others, p.Digest)
		}
	}
	outdated := h.opt.Search.Outdated(v.Repository, others, viewer.MayPull)
	for _, p := range v.Platforms {
		if slices.Contains(outdated, p.Digest) {
			v.OutdatedPlatforms = append(v.OutdatedPlatforms, p.Name)
		}
	}
}

// movedTags lists the warnings, and then the remarks. A tag that has moved on from several bases
// appears once.
func movedTags(bases []search.Base) []search.MovedTag {
	var warnings, remarks []search.MovedTag
	for _, base := range bases {
		for _, t := range base.MovedTags {
			if t.Warning {
				warnings = append(warnings, t)
			} else {
				remarks = append(remarks, t)
			}
		}
	}
	isListed := make(map[string]bool)
	return slices.DeleteFunc(append(warnings, remarks...), func(t search.MovedTag) bool {
		name := t.Repository + ":" + t.Tag
		isRepeated := isListed[name]
		isListed[name] = true
		return isRepeated
	})
}

// joinMoves groups the tags that have made the same move, as the tags of one release do.
func joinMoves(tags []search.MovedTag) (moves [][]search.MovedTag) {
	for _, t := range tags {
		i := slices.IndexFunc(moves, func(m []search.MovedTag) bool {
			return m[0].From == t.From && m[0].To == t.To && m[0].Warning == t.Warning
		})
		if i < 0 {
			moves = append(moves, []search.MovedTag{t})
		} else {
			moves[i] = append(moves[i], t)
		}
	}
	return moves
}

// basePath returns the path of a base's page, relative to /ui/. It prefers the index to one
// platform's manifest, so that "Built on it" there covers all platforms.
func basePath(c search.BaseCopy) string {
	var tag string
	if len(c.Tags) > 0 {
		tag = c.Tags[0]
	}
	path := imagePath(c.Repository, tag, cmp.Or(c.Index, c.Digest))
	if c.Index == "" {
		return path
	}
	return path + "?platform=" + string(c.Digest)
}
