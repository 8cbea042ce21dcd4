package follow

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// maxNewestImages is how many of a repository's newest images can supply the bases of deltas. One
// is not enough, because a repository can hold several kinds of image, or a tag for each platform.
const maxNewestImages = 8

// These are the values of Report.Deltas.
const (
	DeltasOffered    = "offered"
	DeltasNotOffered = "not offered"
)

func (f *Follower) deltaOptions() transfer.DeltaOptions {
	return transfer.DeltaOptions{
		Open:  f.source.Delta,
		Turns: f.opt.DeltaTurns,
		Failed: func(repository string, layer digest.Digest, err error) {
			f.opt.Logger.Info("downloading a layer without a delta", "name", repository, "digest", layer, "reason", clip.Line(err.Error(), maxMessage))
		},
	}
}

// deltaState returns the value of Report.Deltas.
func (f *Follower) deltaState() string {
	switch {
	case !f.opt.Deltas:
		return ""
	case f.source.offersDeltas:
		return DeltasOffered
	}
	return DeltasNotOffered
}

// DeltaText returns sentences about deltas, or "" if they are turned off.
func (s Status) DeltaText() string {
	switch s.Deltas {
	case DeltasOffered:
		return fmt.Sprintf("Deltas have saved %s.", humanize.IBytes(uint64(s.SavedBytes))) + describeWhole(s.WholeLayers)
	case DeltasNotOffered:
		return "The source offers no deltas. It must be an elliptics-registry with http.deltas, and this follower must log in if the source has logins."
	}
	return ""
}

// describeWhole returns a sentence with a leading space, or "" if no layer came whole.
func describeWhole(whole transfer.WholeLayers) string {
	var reasons []string
	add := func(layers int, reason string) {
		if layers > 0 {
			reasons = append(reasons, fmt.Sprint(layers, " ", reason))
		}
	}
	add(whole.NotGzip, "in zstd or another format than gzip")
	add(whole.NoBase, "without a similar layer here")
	add(whole.Dissimilar, "with almost only new content")
	add(whole.Failed, "whose delta failed or was declined (see the log)")
	if len(reasons) == 0 {
		return ""
	}
	return " Large layers that came whole: " + strings.Join(reasons, ", ") + "."
}

// findNewestImages initializes c.newest from the local tags.
func (c *comparison) findNewestImages(local []*db.Tag) {
	if c.deltaState() != DeltasOffered {
		return
	}
	oldestFirst := func(a, b *db.Tag) int { return c.pushed[a.Name].Compare(c.pushed[b.Name]) }
	for _, t := range slices.SortedFunc(slices.Values(local), oldestFirst) {
		c.noteNewestImage(t.Name, t.Digest)
	}
}

// noteNewestImage moves the image of a tag to the front of c.newest.
func (c *comparison) noteNewestImage(tag string, image digest.Digest) {
	if image == "" || images.AttachedTo(tag) != "" {
		return
	}
	c.record(func() {
		others := slices.DeleteFunc(c.newest, func(d digest.Digest) bool { return d == image })
		c.newest = slices.Insert(others[:min(len(others), maxNewestImages-1)], 0, image)
	})
}

// similarImages returns the local images that can supply the bases for a tag's next image, the most
// promising one first. It returns nil if deltas are not in use.
func (c *comparison) similarImages(local *db.Tag) (similar []digest.Digest) {
	if c.deltaState() != DeltasOffered {
		return nil
	}
	if local.Digest != "" {
		similar = append(similar, local.Digest)
	}
	c.record(func() { similar = append(similar, c.newest...) })
	return similar
}
