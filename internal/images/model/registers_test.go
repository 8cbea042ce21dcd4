//go:build full

package model

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Small scenarios are explored exhaustively.
func TestAllWorlds(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for _, ops := range [][]op{
		{{0, "put", 1, 2}, {1, "put", 1, 1}},
		{{0, "put", 1, 2}, {1, "get", 1, 0}, {1, "get", 1, 0}},
		{{0, "put", 1, 2}, {1, "untag", 1, 0}},
		{{0, "remove", 0, 2}, {1, "remove", 0, 2}, {0, "head", 0, 2}},
		{{0, "removeUnused", 0, 1}, {1, "finish", 0, 1}, {1, "get", 1, 0}},
	} {
		t.Run(fmt.Sprint(ops), func(t *testing.T) {
			t.Parallel()
			n, err := newModel(scenario{ops: ops}).visit(0)
			require.NoError(t, err)
			t.Log(n, "worlds")
		})
	}
}

// Larger scenarios are explored by random walks. The correct protocol must pass, and every planted
// bug must be found.
func TestPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	for _, s := range []struct {
		scenario
		mistakes []string
	}{
		{scenario{ops: []op{{0, "put", 1, 2}, {1, "put", 1, 1}, {2, "get", 1, 0}, {2, "get", 1, 0}}},
			[]string{"readers do not write back"}},
		{scenario{ops: []op{{0, "put", 1, 2}, {1, "remove", 0, 2}, {2, "get", 1, 0}, {2, "head", 0, 2}}},
			[]string{"a push does not look again", "a manifest is deleted before its tags"}},
		{scenario{ops: []op{{0, "put", 1, 2}, {1, "remove", 0, 2}, {2, "get", 1, 0}, {0, "remove", 0, 2}, {0, "head", 0, 2}}},
			[]string{"a pull restores with a new timestamp"}},
		{scenario{ops: []op{{0, "remove", 0, 1}, {0, "put", 1, 1}, {0, "get", 1, 0}, {1, "finish", 0, 1}}},
			[]string{"a deletion does not look again"}},
		{scenario{ops: []op{{0, "removeUnused", 0, 1}, {1, "finish", 0, 1}, {2, "get", 1, 0}, {2, "get", 2, 0}}},
			[]string{"a refused deletion is completed"}},
		{scenario{ops: []op{{0, "removeUnused", 0, 1}, {1, "remove", 0, 1}, {1, "head", 0, 1}}},
			[]string{"a refusal restores the manifest"}},
		{scenario{ops: []op{{0, "remove", 0, 2}, {0, "head", 0, 2}, {1, "refused put", 0, 2}, {1, "remove", 0, 2}, {2, "head", 0, 2}}},
			[]string{"a deletion takes the timestamp of a back-reference"}},
		{scenario{ops: []op{{0, "remove", 0, 2}, {0, "undelete", 0, 2}, {0, "remove", 0, 2}, {1, "undelete", 0, 2}, {1, "head", 0, 2}, {2, "put", 1, 2}, {2, "get", 1, 0}}}, nil},
		{scenario{start: interrupted, ops: []op{{0, "remove", 0, 1}, {1, "finish", 0, 1}, {2, "put", 1, 1}, {2, "get", 1, 0}}},
			[]string{"deleting counts as alive", "an unchanged tag is not written"}},
		{scenario{ops: []op{{0, "put if", 1, 2}, {1, "put if", 1, 2}, {2, "put", 1, 1}, {2, "get", 1, 0}}},
			[]string{"a minority decides"}},
		{scenario{blobs: true, ops: []op{{0, "put", 1, 1}, {1, "purge", 0, 0}, {2, "put blob", 0, 0}, {2, "put", 2, 1}, {0, "get", 1, 0}}},
			[]string{"a user is added after the blob was read", "a removed blob is restored", "a majority removes a blob"}},
		{scenario{blobs: true, links: true, ops: []op{{0, "mount", 0, 0}, {1, "purge", 0, 0}, {2, "put", 1, 1}, {2, "get", 1, 0}}},
			[]string{"a mount does not look again", "a mount does not revive the blob", "a link is written before its back-reference"}},
		{scenario{blobs: true, links: true, ops: []op{{0, "mount", 0, 0}, {0, "put", 1, 1}, {1, "purge", 0, 0}, {1, "purge", 0, 0}, {2, "put blob", 0, 0}, {2, "mount", 0, 0}}}, nil},
		{scenario{batches: true, ops: []op{{0, "put", 1, 2}, {1, "remove", 0, 2}, {2, "get", 1, 0}, {2, "head", 0, 2}}},
			[]string{"a push does not look again", "a batch omits the back-reference of its tag"}},
		{scenario{blobs: true, start: withoutBlob, ops: []op{{0, "put new blob", 0, 0}, {1, "put unused blob", 0, 0}, {1, "purge", 0, 0}}},
			[]string{"a new blob is not read again"}},
		{scenario{blobs: true, start: withoutBlob, ops: []op{{0, "put new blob", 0, 0}, {1, "purge", 0, 0}}},
			[]string{"a new blob is written before its back-reference"}},
		{scenario{disk: true, ops: []op{{0, "put", 1, 2}, {1, "fill", 0, 0}, {1, "get", 1, 0}, {2, "get", 1, 0}}},
			[]string{"a replica with a new disk votes", "a disk is filled at once", "a disk is filled from one replica"}},
		{scenario{disk: true, ops: []op{{0, "put if", 1, 2}, {1, "fill", 0, 0}, {2, "put if", 1, 2}}},
			[]string{"votes are not held again"}},
		{scenario{disk: true, older: true, ops: []op{{0, "put", 1, 2}, {1, "fill", 0, 0}, {1, "get", 1, 0}, {2, "get", 1, 0}}},
			[]string{"a replica with a new disk votes"}},
		{scenario{disk: true, older: true, ops: []op{{0, "put if", 1, 2}, {1, "fill", 0, 0}, {2, "put if", 1, 2}}},
			[]string{"votes are not held again"}},
	} {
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

// seeds contains a seed for each planted bug that only a few random walks reveal. If a change of
// the model makes a seed useless, the search continues with the following seeds and logs a new seed
// that works.
var seeds = map[string][2]uint64{
	"a disk is filled at once":          {4050191736988591507, 2291523484602776355},
	"a disk is filled from one replica": {886633016298303674, 6439380095943929706},
	"votes are not held again":          {16427659753486453832, 6878130826106565265},
}

// walkThrough takes random walks, and returns the first violation with the seed of its walk.
func walkThrough(s scenario, walks int) error {
	seed := cmp.Or(seeds[s.mistake], [2]uint64{1, 1})
	source := rand.NewPCG(seed[0], seed[1])
	m, rng := newModel(s), rand.New(source)
	for i := range walks {
		state := *source
		if err := m.walk(rng); err != nil {
			return fmt.Errorf("walk %d, seed %v: %w", i, state, err)
		}
	}
	return nil
}

func withoutBlob(w *world) {
	for r := range w.store {
		w.store[r][blob] = record{}
	}
}

// interrupted sets up a world in which client 0 crashed during a deletion: t2 is deleted, and t1 is
// deleted on only one replica.
func interrupted(w *world) {
	w.clients[0].knows, w.ops[0].status = dead, died
	for r := range w.store {
		s := &w.store[r]
		m := s[manifest(1)].becomes(deleting)
		s[manifest(1)] = m
		for n := int8(1); n <= tags; n++ {
			if n == 2 || r == 0 {
				s[tag(n)] = s[tag(n)].becomes(deleted)
				s[tag(n)].with = m.at
			}
		}
	}
}

// Rewriting an old value with a new timestamp overrides a push that a majority has acknowledged.
// This happens even if each replica first checks that its own copy of the value is unchanged.
func TestOldValuesKeepTheirTimestamps(t *testing.T) {
	racetest.SkipSequential(t)
	require.Error(t, walkThrough(scenario{ops: []op{{0, "put", 1, 2}, {1, "rewrite", 1, 0}, {2, "get", 1, 0}, {2, "get", 1, 0}}}, 200_000))
}

// Randomly generated scenarios cover the cases that the fixed scenarios miss.
func TestRandomScenarios(t *testing.T) {
	longtest.Skip(t)
	tagged := []string{"put", "put", "put", "remove", "remove", "removeUnused", "finish", "untag", "undelete", "get", "get", "get", "head"}
	layered := []string{"put", "put", "put", "put blob", "put blob", "purge", "purge", "get", "get"}
	const each = 200
	scenarios := 100
	if testing.Short() {
		scenarios /= 10
	}
	for seed := range seedtest.Range(t, 0, scenarios) {
		rng := rand.New(rand.NewPCG(seed, 2))
		s, do := scenario{batches: seed%4 == 2}, tagged
		if seed%4 == 0 {
			s.blobs, do = true, layered
		}
		for range maxOps {
			o := op{rng.IntN(clients), do[rng.IntN(len(do))], 1, 1 + int8(rng.IntN(manifests))}
			if o.do == "put blob" {
				o.tag, o.val = 0, 0
			}
			s.ops = append(s.ops, o)
		}
		if seed%4 == 1 {
			s.disk, s.older, s.ops[rng.IntN(maxOps)].do = true, seed%8 == 1, "fill"
		}
		m := newModel(s)
		for range each {
			require.NoError(t, m.walk(rng))
		}
	}
}
