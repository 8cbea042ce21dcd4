//go:build full

package model

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// withoutIndex points t1 to the other image, and t2 to the platform.
func withoutIndex(w *world) {
	for r := range w.store {
		s := &w.store[r]
		s[tag(1)].val = other
		s[manifest(index)] = record{}
		s[users(manifest(platform))] = record{set: 1 << 2}
	}
}

// withIndex is withoutIndex after a push of the index by digest.
func withIndex(w *world) {
	withoutIndex(w)
	for r := range w.store {
		s := &w.store[r]
		s[manifest(index)] = s[manifest(platform)]
		s[users(manifest(platform))] = record{set: 1<<2 | 1<<indexBit, at: s[manifest(index)].at}
	}
}

func TestPins(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	moveTag := []op{{0, "retag", 1, index}, {1, "delete", 0, index}, {1, "delete", 0, platform}}
	pushIndex := []op{{0, "push", 1, index}, {1, "delete", 0, platform}}
	for _, s := range []struct {
		scenario
		mistakes []string
	}{
		{scenario{start: withIndex, ops: moveTag}, []string{
			"a deletion ignores pins", "the pin shares the batch of the tag", "a push releases its pin before the tag",
			"a restoration ignores pins",
		}},
		{scenario{start: withoutIndex, ops: pushIndex}, []string{"an index ignores pins", "the platform is not read again"}},
		{scenario{start: withIndex, ops: []op{{0, "push if", 1, index}, {1, "collect", 0, index}, {1, "delete", 0, platform}, {2, "push if", 1, platform}}},
			[]string{"a deletion ignores pins"}},
		{scenario{start: withoutIndex, ops: []op{{0, "push", 0, index}, {1, "collect", 0, platform}, {2, "push", 0, index}, {2, "delete", 0, index}, {2, "delete", 0, platform}}},
			[]string{"an index without a tag takes no pin"}},
		{scenario{start: withIndex, ops: []op{{0, "retag", 1, index}, {1, "collect", 0, index}, {1, "delete", 0, index}}},
			[]string{"a restoration takes no pin"}},
		{scenario{start: withoutIndex, ops: []op{{0, "collect", 0, platform}, {0, "push other", 2, 0}, {0, "delete", 0, platform}, {1, "push", 0, index}, {1, "delete", 0, index}}},
			[]string{"only a tagged manifest is read again"}},
		{scenario{start: withIndex, crashes: true, ops: moveTag}, []string{"a pin expires before the writes of its request"}},
		{scenario{start: withoutIndex, crashes: true, ops: []op{{0, "delete", 0, platform}, {1, "push", 1, index}, {2, "complete", 0, platform}}}, nil},
		{scenario{start: withIndex, restarts: true, ops: moveTag}, []string{
			"a pin expires before the writes of its request", "a command takes its own start for that of the node",
		}},
		{scenario{start: withoutIndex, restarts: true, ops: pushIndex}, nil},
		{scenario{start: withoutIndex, restarts: true, ops: []op{{1, "push", 1, index}, {0, "delete", 0, platform}}}, []string{"a push outlives the node"}},
		{scenario{start: withoutIndex, restarts: true, ops: []op{{1, "delete", 0, platform}, {0, "push", 1, index}}}, []string{"a deletion outlives the node"}},
		{scenario{start: withIndex, ops: []op{{0, "retag", 1, index}, {1, "force", 0, index}, {1, "force", 0, platform}}},
			[]string{"a purge that ignores pins takes one"}},
		{scenario{start: withoutIndex, ops: []op{{0, "push", 1, index}, {1, "force", 0, index}, {1, "force", 0, platform}}}, nil},
		{scenario{start: withIndex, withoutPins: 1 << 0, ops: moveTag}, nil},
		{scenario{start: withIndex, withoutPins: 1 << 1, ops: moveTag}, []string{"a push relies on its pin alone"}},
		{scenario{start: withoutIndex, withoutPins: 1 << 0, ops: pushIndex}, nil},
		{scenario{start: withoutIndex, withoutPins: 1 << 1, ops: pushIndex}, []string{"an index does not revive its platform"}},
	} {
		s.indexes = true
		t.Run(fmt.Sprint(s.ops), func(t *testing.T) {
			t.Parallel()
			require.NoError(t, walkThrough(s.scenario, 5000))
		})
		for _, mistake := range s.mistakes {
			t.Run(mistake, func(t *testing.T) {
				t.Parallel()
				s := s.scenario
				s.mistake = mistake
				err := walkThrough(s, 200_000)
				require.Error(t, err)
				t.Log(err)
			})
		}
	}
}

func TestPinsInRandomScenarios(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	do := []string{"push", "push", "retag", "push if", "push other", "delete", "delete", "delete", "collect", "complete"}
	for seed := range seedtest.Range(t, 0, 210) {
		rng := rand.New(rand.NewPCG(seed, 3))
		s := scenario{indexes: true, crashes: seed%3 == 0, restarts: seed%3 == 1, start: []func(*world){withIndex, withoutIndex}[seed%2]}
		for range 3 + rng.IntN(maxPinners-2) {
			o := op{rng.IntN(clients), do[rng.IntN(len(do))], 1 + int8(rng.IntN(tags)), 1 + int8(rng.IntN(manifests))}
			switch {
			case o.do == "push if":
				o.tag = 1
			case o.deletes(), o.do == "push" && rng.IntN(3) == 0:
				o.tag = 0
			}
			s.ops = append(s.ops, o)
		}
		m := newModel(s)
		for range 200 {
			require.NoError(t, m.walk(rng), "seed %d", seed)
		}
	}
}
