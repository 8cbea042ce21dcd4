package replicated

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// store is a member in a simulation of what is kept, fetched, and given up.
type store struct {
	id             uint64
	content        map[int]bool
	removed        map[int]bool
	votes, away    bool
	complete, lost bool
}

// world has the members of a cluster. Those that are away miss what happens.
type world struct {
	rng      *rand.Rand
	machines []*store
	acked    map[int]bool
	next     int
	ids      uint64
	careless bool // the planted mistake: whatever a single member has is given up
}

func (w *world) join(votes bool) *store {
	w.ids++
	m := &store{id: w.ids, content: map[int]bool{}, removed: map[int]bool{}, votes: votes, complete: votes}
	w.machines = append(w.machines, m)
	return m
}

func (w *world) voters() (all, here int) {
	for _, m := range w.machines {
		if m.votes {
			all++
			if !m.away && !m.lost {
				here++
			}
		}
	}
	return all, here
}

func (w *world) fill(m *store) {
	all, _ := w.voters()
	enough := all/2 + all%2
	var lists []*chunkList
	for _, o := range w.machines {
		if !o.away && !o.lost {
			lists = append(lists, &chunkList{member: o.id, voter: o.votes, inSync: o.complete})
			if o.votes {
				enough--
			}
		}
	}
	if enough > 0 {
		return
	}
	for c := range w.next {
		var members []uint64
		for _, o := range w.machines {
			if !o.away && !o.lost && o.content[c] {
				members = append(members, o.id)
			}
		}
		abandoned := isAbandoned(members, lists, m.id, all)
		if w.careless {
			abandoned = len(members) == 1
		}
		switch {
		case abandoned:
			delete(m.content, c)
		case len(members) > 0 && !m.removed[c]:
			m.content[c] = true
		}
	}
	m.complete = true
}

func (w *world) step() {
	all, here := w.voters()
	m := w.machines[w.rng.IntN(len(w.machines))]
	switch w.rng.IntN(10) {
	case 0, 1, 2: // a client writes a chunk, on a majority and perhaps more
		if here <= all/2 {
			return
		}
		need := all/2 + 1
		for _, i := range w.rng.Perm(len(w.machines)) {
			o := w.machines[i]
			switch {
			case !o.away && !o.lost && (need > 0 && o.votes || w.rng.IntN(2) == 0):
				o.content[w.next] = true
				if o.votes {
					need--
				}
			default:
				o.complete = false // the writer knows, and tells it
			}
		}
		w.acked[w.next] = need <= 0
		w.next++
	case 3: // a chunk is removed
		if w.next > 0 && here > all/2 {
			c := w.rng.IntN(w.next)
			delete(w.acked, c)
			for _, o := range w.machines {
				if !o.away {
					delete(o.content, c)
					o.removed[c] = true
				}
			}
		}
	case 4:
		m.away = !m.away && !m.lost
	case 5, 6, 7:
		if !m.away && !m.lost {
			w.fill(m)
		}
	case 8: // a disk is lost while everything is well, and the member joins as a new one
		if all >= 3 && m.votes && !slices.ContainsFunc(w.machines, func(o *store) bool { return !o.votes || o.away || o.lost || !o.complete }) {
			m.lost = true
			w.join(false)
			for _, o := range w.machines {
				o.complete = false // nobody knows whom the lost one wanted to tell
			}
		}
	case 9: // a new member gets the vote of the lost one, or grows the cluster
		if !m.votes && m.complete && !m.away {
			m.votes = true
			w.machines = slices.DeleteFunc(w.machines, func(o *store) bool { return o.lost })
		} else if len(w.machines) < 3 {
			w.join(false)
		}
	}
}

// missing returns an acknowledged chunk that nobody has any more; -1: none.
func (w *world) missing() int {
	for _, c := range slices.Sorted(maps.Keys(w.acked)) {
		if w.acked[c] && !slices.ContainsFunc(w.machines, func(m *store) bool { return !m.lost && m.content[c] }) {
			return c
		}
	}
	return -1
}

// Whatever members miss, lose, and give up: what was acknowledged stays.
func TestNothingAcknowledgedIsAbandoned(t *testing.T) {
	run := func(seed uint64, careless bool) error {
		w := &world{rng: rand.New(rand.NewPCG(seed, 1)), acked: map[int]bool{}, careless: careless}
		w.join(true)
		for step := range 150 {
			if w.step(); w.missing() >= 0 {
				return fmt.Errorf("seed %d, step %d: chunk %d is lost", seed, step, w.missing())
			}
		}
		return nil
	}
	found := false
	for seed := range uint64(3000) {
		require.NoError(t, run(seed, false))
		found = found || run(seed, true) != nil
	}
	require.True(t, found, "the planted mistake is found")
}
