package api

import (
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// Followable provides the data for the endpoints that follower registries query to find out what
// has changed. These endpoints are an extension of the OCI API.
type Followable interface {
	Summarize(ctx context.Context, repositories []string, follower string) (images.Summary, error)
	Inventory(ctx context.Context, repository string) (images.Inventory, error)
	TagState(ctx context.Context, repository, tag string) (images.TagState, error)
	BlocksForFollower(ctx context.Context, p denylist.Place, asked []string) (*images.SourceBlocks, error)
}

// maxAskedEntries limits the entries of the denylist about which one request can ask.
const maxAskedEntries = 1000

// summaryPageSize is the number of repositories per page in the list of repository fingerprints
// that is sent to follower registries.
const summaryPageSize = 2500

// summary sends a follower registry the fingerprint of each repository that the follower may list
// and pull. The follower compares the fingerprints with earlier ones to find the repositories that
// have changed.
func (c *call) summary() error {
	page, more, err := c.repositories(summaryPageSize)
	if err != nil {
		return err
	}
	summary, err := c.h.opt.Followable.Summarize(c.r.Context(), page, c.query.Get("follower"))
	if err != nil {
		return err
	}
	if more {
		summary.Next = page[len(page)-1]
	}
	if c.h.opt.Deltas && c.mayGetDeltas() {
		summary.DeltaVersions = []int{delta.Version}
	}
	if c.h.opt.PullsUnknown {
		for i, r := range summary.Repositories {
			summary.Repositories[i] = images.RepositorySummary{Name: r.Name, Via: r.Via}
		}
	}
	return c.json("application/json", summary)
}

// inventory sends a follower the tags and referrers of a repository. If the query names a tag, it
// sends only the state of that tag. With the parameter "blocks", it sends the repository's blocks.
func (c *call) inventory() (err error) {
	if c.isWithheld(c.route.name) {
		return images.ErrNameUnknown
	}
	var response any
	switch {
	case c.query.Has("tag"):
		response, err = c.h.opt.Followable.TagState(c.r.Context(), c.route.name, c.query.Get("tag"))
	case c.query.Has("blocks"):
		asked := strings.SplitN(c.query.Get("blocks"), ",", maxAskedEntries)
		response, err = c.h.opt.Followable.BlocksForFollower(c.r.Context(), denylist.Place{Repository: c.route.name}, asked)
	default:
		response, err = c.h.opt.Followable.Inventory(c.r.Context(), c.route.name)
	}
	if err != nil {
		return err
	}
	return c.json("application/json", response)
}

// fromFollower reports whether the client is a follower.
func (c *call) fromFollower() bool { return c.r.Header.Get(images.FollowerHeader) != "" }
