package web

import (
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
)

// Step describes a build step of one or both images. A step without a layer has an empty digest.
type Step struct {
	LayerPair
	// same, moved, changed, added, or removed.
	//
	// Change is "same", "moved" (the same layer, but in another order), "changed", "added", or
	// "removed".
	Change string `json:"change"`
}

// IsShared reports whether both images have the step.
func (s Step) IsShared() bool { return s.Change == "same" || s.Change == "moved" }

// stepKey identifies a layer by its digest, and a step without a layer by its command.
func stepKey(step *inspect.Layer) string {
	if step.Digest != "" {
		return string(step.Digest)
	}
	return " " + step.Command
}

// alignSteps matches equal steps wherever they lie, and pairs the steps between two matches by
// position. The result has each step of both builds once, and follows the order of to.
func alignSteps(from, to []inspect.Layer) []Step {
	unmatched := make(map[string][]int)
	for i := range from {
		key := stepKey(&from[i])
		unmatched[key] = append(unmatched[key], i)
	}
	partners := make(map[int]int) // from positions in to, to positions in from
	isMatched := make([]bool, len(from))
	for i := range to {
		key := stepKey(&to[i])
		if candidates := unmatched[key]; len(candidates) > 0 {
			partners[i] = candidates[0]
			isMatched[candidates[0]] = true
			unmatched[key] = candidates[1:]
		}
	}

	steps := []Step{}
	var added []*inspect.Layer
	next := 0 // the first position in from that flush has not passed
	flush := func(end int) {
		var removed []*inspect.Layer
		for ; next < end; next++ {
			if !isMatched[next] {
				removed = append(removed, &from[next])
			}
		}
		steps = append(steps, pairSteps(removed, added)...)
		added = nil
	}
	highestLayer := -1
	for i := range to {
		partner, hasPartner := partners[i]
		if !hasPartner {
			added = append(added, &to[i])
			continue
		}
		flush(partner)
		step := Step{LayerPair{&from[partner], &to[i]}, "same"}
		if to[i].Digest != "" {
			if partner < highestLayer {
				step.Change = "moved"
			}
			highestLayer = max(highestLayer, partner)
		}
		steps = append(steps, step)
	}
	flush(len(from))
	return steps
}

// pairSteps pairs steps by position, but never a layer with a step that has none.
func pairSteps(from, to []*inspect.Layer) (steps []Step) {
	for len(from) > 0 || len(to) > 0 {
		hasBoth := len(from) > 0 && len(to) > 0
		switch {
		case hasBoth && (from[0].Digest == "") == (to[0].Digest == ""):
			steps = append(steps, Step{LayerPair{from[0], to[0]}, "changed"})
			from, to = from[1:], to[1:]
		case len(to) == 0, hasBoth && from[0].Digest == "":
			steps = append(steps, Step{LayerPair{From: from[0]}, "removed"})
			from = from[1:]
		default:
			steps = append(steps, Step{LayerPair{To: to[0]}, "added"})
			to = to[1:]
		}
	}
	return steps
}
