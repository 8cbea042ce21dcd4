package mirroradmin

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

// Undelayed returns a notice for each tag in waiting whose served image is blocked. Such a tag
// skips the delay, and moves to its newest waiting image at the next pull. The planned
// blocks count like stored ones.
func (o Operator) Undelayed(ctx context.Context, waiting []delay.Image, planned ...images.Block) (notices []string, err error) {
	if len(waiting) == 0 {
		return nil, nil
	}
	blocks, err := o.Store.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	blocked := make(map[string]bool) // repositories, tags, and digests
	for _, b := range slices.Concat(blocks, planned) {
		blocked[b.Image] = true
		for _, d := range b.Digests() {
			blocked[string(d)] = true
		}
	}
	seen := make(map[string]bool)
	for _, i := range slices.Backward(waiting) {
		tag := i.Repository + ":" + i.Tag
		canBeServed := !i.Skipped && !blocked[i.Repository] && !blocked[tag] && !blocked[string(i.Digest)]
		if canBeServed && blocked[string(i.Served)] && !seen[tag] {
			seen[tag] = true
			notices = append(notices, fmt.Sprintf("%s will now serve %s without a delay, because its previous image is blocked; block the new image too if you distrust it", tag, i.Digest))
		}
	}
	slices.Sort(notices)
	return notices, nil
}
