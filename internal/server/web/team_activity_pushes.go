package web

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// This file finds the audit records that belong to one push. The trail has a record for each
// manifest, and does not say which belong together.

// pushWindow is the longest time between two records of one push.
const pushWindow = 15 * time.Minute

// manifestLinks holds the manifests that one manifest refers to.
type manifestLinks struct {
	subject  digest.Digest
	children []digest.Digest
}

// withoutParts drops the platforms and attachments that were pushed with a tagged image. It keeps a
// push unless the manifests prove such a relation, so a deleted or unreadable manifest hides none.
func (h *Handler) withoutParts(ctx context.Context, events []TeamEvent) []TeamEvent {
	known := make(map[images.ImageRef]manifestLinks)
	linksOf := func(e TeamEvent) manifestLinks {
		key := images.ImageRef{Repository: e.Repository, Digest: e.Digest}
		if _, isKnown := known[key]; !isKnown {
			known[key] = h.readLinks(ctx, key)
		}
		return known[key]
	}
	return slices.DeleteFunc(slices.Clone(events), func(e TeamEvent) bool {
		if e.namesImage() {
			return false
		}
		return slices.ContainsFunc(events, func(image TeamEvent) bool {
			if !e.isPushedWith(image) || !image.namesImage() {
				return false
			}
			isPart := func(d digest.Digest) bool {
				return d != "" && (d == image.Digest || slices.Contains(linksOf(image).children, d))
			}
			return isPart(e.Digest) || isPart(e.attachedTo()) || isPart(linksOf(e).subject)
		})
	})
}

// readLinks returns the zero value if the manifest cannot be read.
func (h *Handler) readLinks(ctx context.Context, image images.ImageRef) (links manifestLinks) {
	m, err := h.opt.Images.Manifest(ctx, image.Repository, image.Digest)
	if err != nil {
		return links
	}
	links.subject = m.Subject
	if db.IsIndex(m.MediaType) {
		for _, child := range m.Document().Manifests {
			links.children = append(links.children, child.Digest)
		}
	}
	return links
}

// joinPushes joins the tags that an image got together. Two pushes of an image stay apart if one
// of their tags has changed in between, as before a rollback.
func joinPushes(events []TeamEvent) (joined []TeamEvent) {
	var positions []int // the index in events of each joined event
	for n, e := range events {
		isSameImage := func(other TeamEvent) bool {
			return e.isPushedWith(other) && e.namesImage() && other.namesImage() && other.Digest == e.Digest
		}
		i := len(joined) - 1
		for i >= 0 && !isSameImage(joined[i]) {
			i--
		}
		separates := func(other TeamEvent) bool {
			return (e.sharesTagWith(other) || joined[i].sharesTagWith(other)) && !isSameImage(other)
		}
		if i < 0 || slices.ContainsFunc(events[positions[i]:n], separates) {
			joined = append(joined, e)
			positions = append(positions, n)
			continue
		}
		joined[i].Tags = distinct.Sorted(joined[i].Tags, e.Tags)
	}
	return joined
}

func (e *TeamEvent) isPushedWith(other TeamEvent) bool {
	arePushes := e.Action == access.Push && other.Action == access.Push
	return arePushes && e.User == other.User && e.Repository == other.Repository && e.Time.Sub(other.Time).Abs() <= pushWindow
}

func (e *TeamEvent) pushesOtherImageToSameTag(other TeamEvent) bool {
	arePushes := e.Action == access.Push && other.Action == access.Push
	return arePushes && e.Digest != "" && e.Digest != other.Digest && e.sharesTagWith(other)
}
