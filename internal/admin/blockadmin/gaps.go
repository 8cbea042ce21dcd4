package blockadmin

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
)

// maxGaps limits the layers that a block records for one search, because the list has little room.
const maxGaps = 100

// addGap notes that the search for a file has not read a layer or, with "", something else.
func (p *Plan) addGap(layer digest.Digest) {
	if len(p.gaps) >= maxGaps {
		layer = ""
	}
	if gap := (denylist.Gap{Search: p.search, Layer: layer}); !slices.Contains(p.gaps, gap) {
		p.gaps = append(p.gaps, gap)
	}
}

// openGaps returns the gaps of an earlier block that the plan does not close. The file's content is
// not stored, so only a repetition of the same search closes them, or the removal of their layers.
func (o Operator) openGaps(ctx context.Context, p *Plan, earlier denylist.Entry) ([]denylist.Gap, error) {
	gaps := slices.DeleteFunc(earlier.Gaps(), func(gap denylist.Gap) bool { return gap.Search == p.search })
	layers := unreadLayers(gaps)
	if len(layers) == 0 {
		return gaps, nil
	}
	for _, d := range layers {
		isStored, err := o.Images.Store.KnowsBlob(ctx, d)
		if err != nil {
			return nil, err
		}
		if isStored {
			return gaps, nil
		}
	}
	// A lost layer can return with a repair while an image lists it.
	users, err := o.Covered(ctx, blockOfLayers(layers, nil))
	if err != nil {
		return nil, err
	}
	if len(users.Images) > 0 || len(users.Problems) > 0 {
		return gaps, nil
	}
	return slices.DeleteFunc(gaps, func(gap denylist.Gap) bool { return gap.Layer != "" }), nil
}

func unreadLayers(gaps []denylist.Gap) (layers []digest.Digest) {
	for _, gap := range gaps {
		if gap.Layer != "" {
			layers = append(layers, gap.Layer)
		}
	}
	return distinct.Sorted(layers)
}

// explainGaps says how to close some gaps of a block.
func explainGaps(block digest.Digest, gaps []denylist.Gap) string {
	if slices.ContainsFunc(gaps, func(gap denylist.Gap) bool { return gap.Layer == "" }) {
		return "an earlier search with --file was incomplete; repeat that command before you purge the evidence"
	}
	var layers names
	for _, d := range unreadLayers(gaps) {
		layers.add(string(d), true)
	}
	return fmt.Sprintf(`an earlier search with --file has not read these layers: %s; repeat that command, or block and purge each of them, and then repeat "block add" for %s`, layers, block)
}
