package untagged

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// formerParts maps a manifest to the untagged manifests that were once its parts.
type formerParts map[digest.Digest][]*node

// readBackrefs finds out what has referred to each untagged manifest. Unlike the history of a tag,
// the back-references are never truncated.
func (g *graph) readBackrefs(ctx context.Context) (formerParts, error) {
	owners := make(formerParts)
	for batch := range slices.Chunk(g.untagged, store.BulkReads) {
		keys := make([]string, len(batch))
		for i, n := range batch {
			keys[i] = db.BackrefList(g.repository, n.Digest)
		}
		err := g.store.DB().Records().EachList(ctx, keys, func(i int, backrefs *store.List) error {
			for _, owner := range batch[i].addBackrefs(backrefs) {
				owners[owner] = append(owners[owner], batch[i])
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return owners, nil
}

// addBackrefs sets n.formerTag and n.byDigest, and returns the manifests of which n was a part.
func (n *node) addBackrefs(backrefs *store.List) (owners []digest.Digest) {
	owners = append(owners, n.Subject)
	for e := range backrefs.ByAge() {
		index, tag, err := db.ParseBackref(e.Name)
		if err != nil || e.Dropped() || tag == images.DigestTag(n.Digest) {
			continue
		}
		owners = append(owners, index, images.AttachedTo(tag))
		if n.formerTag == "" {
			n.formerTag = tag
		}
	}
	n.byDigest = n.pushedByDigest(backrefs)
	return slices.DeleteFunc(owners, func(d digest.Digest) bool { return d == "" })
}

// pushedByDigest returns the time of the manifest's last push if that push set no tag, and a time
// in the distant past otherwise.
func (n *node) pushedByDigest(backrefs *store.List) time.Time {
	hadTag := n.formerTag != ""
	// An undelete advances only the timestamp, and must not count as a push.
	undeleted := n.record.Mtime < n.record.Timestamp.Step(0)
	switch {
	case hadTag && undeleted:
		return time.Time{}
	case n.By == images.ByDistribution: // The time of the import is not that of a push.
		return time.Time{}
	case hadTag:
		return images.Repushed(n.record, backrefs).Time()
	case undeleted:
		return n.Pushed
	}
	return n.record.Mtime.Time()
}

// dropOrphans removes the parts of deleted images from g.untagged.
func (g *graph) dropOrphans(ctx context.Context, owners formerParts) error {
	err := eachRecord(ctx, g.store, g.repository, slices.Collect(maps.Keys(owners)), func(d digest.Digest, owner *format.Record) error {
		for _, n := range owners[d] {
			switch {
			case db.Restorable(owner):
				n.isPart = true
			case !n.isPart && owner != nil && owner.State == format.StateTombstone:
				h, err := g.holds(ctx, n.Digest, nil)
				if err != nil {
					return err
				}
				n.isPart = h.Orphaned
			}
		}
		return nil
	})
	g.untagged = slices.DeleteFunc(g.untagged, func(n *node) bool { return n.isPart })
	return err
}
