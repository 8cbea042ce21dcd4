package web

import (
	"regexp"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
)

// Step describes a build step of one or both images. A step without a layer has an empty digest.
type Step struct {
	LayerPair
	// same, moved (the same layer in another order), changed, added, or removed.
	Change string `json:"change"`
}

func (s Step) isSame() bool { return s.Change == "same" }

// isShared reports whether both images have the step.
func (s Step) isShared() bool { return s.isSame() || s.Change == "moved" }

// LayersDiffer reports whether any step differs, or has moved.
func (v *Comparison) LayersDiffer() bool {
	return slices.ContainsFunc(v.Steps, func(s Step) bool { return !s.isSame() })
}

// StepRuns splits the steps into runs that are all the same or all different.
func (v *Comparison) StepRuns() (runs [][]Step) {
	for i, step := range v.Steps {
		if i == 0 || step.isSame() != v.Steps[i-1].isSame() {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], step)
	}
	return runs
}

// stepKey identifies a layer by its digest, and a step without a layer by its command.
func stepKey(step *inspect.Layer) string {
	if step.Digest != "" {
		return string(step.Digest)
	}
	return " " + step.Command
}

// alignSteps matches equal steps wherever they lie, and pairs the steps between two matches. The
// result has each step of both builds once, and follows the order of to.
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
		steps = append(steps, pairByCommand(removed, added)...)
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

// pairByCommand pairs the steps with equal commands, and the others by their instruction.
func pairByCommand(from, to []*inspect.Layer) (steps []Step) {
	commands := make([]string, len(from))
	for i, step := range from {
		commands[i] = commandKey(step)
	}
	start := 0 // the first step of to that is not in steps yet
	for i, step := range to {
		partner := slices.Index(commands, commandKey(step))
		if partner < 0 || step.Command == "" {
			continue
		}
		steps = append(steps, pairByInstruction(from[:partner], to[start:i])...)
		steps = append(steps, Step{LayerPair{from[partner], step}, "changed"})
		from, commands = from[partner+1:], commands[partner+1:]
		start = i + 1
	}
	return append(steps, pairByInstruction(from, to[start:])...)
}

var (
	// contentHash matches what Buildah and Docker's classic builder write for the source of a COPY.
	contentHash = regexp.MustCompile(`\b((?:file|dir|multi):[0-9a-f]{12})[0-9a-f]{52}\b`)
	// buildArguments matches the beginning of a RUN step that has build arguments.
	buildArguments = regexp.MustCompile(`(?s)^(?:RUN )?\|\d+ (.*?) /bin/sh -c `)
)

// commandKey is equal for the same line of a Dockerfile, even if the copied files have changed.
func commandKey(step *inspect.Layer) string { return contentHash.ReplaceAllString(step.Command, "") }

// shortStep returns a step's command for display, with its build arguments but without the
// builder's markup.
func shortStep(command string) string {
	return contentHash.ReplaceAllString(buildArguments.ReplaceAllString(command, "RUN $1 "), "$1")
}

// stepKind says which steps can be versions of each other.
type stepKind struct {
	instruction string // such as RUN
	hasLayer    bool
}

// pairByInstruction pairs steps of the same kind, and keeps their order.
func pairByInstruction(from, to []*inspect.Layer) (steps []Step) {
	// Without a history, only the positions of the layers can be compared.
	hasNoCommand := func(step *inspect.Layer) bool { return step.Command == "" && step.Digest != "" }
	lacksHistory := slices.ContainsFunc(slices.Concat(from, to), hasNoCommand)
	kindOf := func(step *inspect.Layer) stepKind {
		instruction, _, _ := strings.Cut(shortStep(step.Command), " ")
		if lacksHistory && step.Digest != "" {
			instruction = ""
		}
		return stepKind{instruction, step.Digest != ""}
	}
	// surplus is the number of remaining steps of each kind in from, minus that in to.
	surplus := make(map[stepKind]int)
	for _, step := range from {
		surplus[kindOf(step)]++
	}
	for _, step := range to {
		surplus[kindOf(step)]--
	}
	for len(from) > 0 || len(to) > 0 {
		switch {
		case len(from) > 0 && len(to) > 0 && kindOf(from[0]) == kindOf(to[0]):
			steps = append(steps, Step{LayerPair{from[0], to[0]}, "changed"})
			from, to = from[1:], to[1:]
		case len(to) == 0, len(from) > 0 && surplus[kindOf(from[0])] > 0:
			steps = append(steps, Step{LayerPair{From: from[0]}, "removed"})
			surplus[kindOf(from[0])]--
			from = from[1:]
		default:
			steps = append(steps, Step{LayerPair{To: to[0]}, "added"})
			surplus[kindOf(to[0])]++
			to = to[1:]
		}
	}
	return steps
}
