package remote

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// maxInventory limits the size, in bytes, of a repository's inventory, which is the list of tags
// that another elliptics-registry provides.
const maxInventory = 32 << 20

// PushTimes returns when the tags of a repository were pushed. The distribution specification has
// no such request, so the result is empty unless the registry is Harbor or another
// elliptics-registry.
func (c *Client) PushTimes(ctx context.Context, repository string) (map[string]time.Time, error) {
	if err := images.CheckRepository(repository); err != nil {
		return nil, err
	}
	if project, name, nested := strings.Cut(repository, "/"); nested {
		if harbor, err := c.isHarbor(ctx); err != nil {
			return nil, err
		} else if harbor {
			return c.harborPushTimes(ctx, project, name)
		}
	}
	times := make(map[string]time.Time)
	if known := c.hasInventory.Load(); known != nil && !*known {
		return times, nil
	}
	content, _, err := c.Get(ctx, repository, "v2/"+c.up.Name(repository)+"/_elliptics/follow/inventory", nil, nil, maxInventory)
	if err != nil && !IsFinal(err) {
		return nil, err
	}
	var inventory images.Inventory
	found := err == nil && jsonlimit.Unmarshal(content, &inventory, maxNames) == nil // Other registries may send a web page.
	if !errors.Is(err, ErrTooLong) {
		c.hasInventory.CompareAndSwap(nil, &found)
	}
	for _, tag := range inventory.Tags {
		times[tag.Name] = cmp.Or(tag.Rank, tag.Changed)
	}
	return times, nil
}

// SortByPush sorts tags by the time of their push, the oldest first. Tags with the same or an
// unknown time are sorted as versions; see images.CompareVersions.
func SortByPush(tags []Tag) {
	slices.SortFunc(tags, func(a, b Tag) int {
		return cmp.Or(a.Pushed.Compare(b.Pushed), images.CompareVersions(a.Name, b.Name), cmp.Compare(a.Name, b.Name))
	})
}
