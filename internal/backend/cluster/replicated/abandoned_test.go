package replicated

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// member is a simulated cluster member in a model of how chunks are stored, backfilled, and
// discarded.
type member struct {
	id                 uint64
	chunks             map[int]bool
	removed            map[int]bool
	votes, unreachable bool
	inSync, lost       bool
}

// world is a model of a cluster. Unreachable members miss writes and removals.
type world struct {
	rng     *rand.Rand
	members []*member
	acked   map[int]bool
	next    int
	ids     uint64
	planted bool // enables a planted bug that discards every chunk with a single copy
}

func (w *world) join(votes bool) *member {
	w.ids++
	m := &member{id: w.ids, chunks: map[int]bool{}, removed: map[int]bool{}, votes: votes, inSync: votes}
	w.members = append(w.members, m)
	return m
}

func (w *world) voters() (all, reachable int) {
	for _, m := range w.members {
		if m.votes {
			all++
			if !m.unreachable && !m.lost {
				reachable++
			}
		}
	}
	return all, reachable
}

func (w *world) backfill(m *member) {
	all, _ := w.voters()
	enough := all/2 + all%2
	var lists []*chunkList
	for _, o := range w.members {
		if !o.unreachable && !o.lost {
			lists = append(lists, &chunkList{member: o.id, voter: o.votes, inSync: o.inSync})
			if o.votes {
				enough--
			}
		}
	}
	if enough > 0 {
		return
	}
	for c := range w.next {
		var holders []uint64
		for _, o := range w.members {
			if !o.unreachable && !o.lost && o.chunks[c] {
				holders = append(holders, o.id)
			}
		}
		abandoned := isAbandoned(holders, lists, m.id, all)
		if w.planted {
			abandoned = len(holders) == 1
		}
		switch {
		case abandoned:
			delete(m.chunks, c)
		case len(holders) > 0 && !m.removed[c]:
			m.chunks[c] = true
		}
	}
	m.inSync = true
}

func (w *world) step() {
	all, reachable := w.voters()
	m := w.members[w.rng.IntN(len(w.members))]
	switch w.rng.IntN(10) {
	case 0, 1, 2: // a client writes a chunk to at least a majority
		if reachable <= all/2 {
			return
		}
		need := all/2 + 1
		for _, i := range w.rng.Perm(len(w.members)) {
			o := w.members[i]
			switch {
			case !o.unreachable && !o.lost && (need > 0 && o.votes || w.rng.IntN(2) == 0):
				o.chunks[w.next] = true
				if o.votes {
					need--
				}
			default:
				// The writer tells the member that it has missed the chunk.
				o.inSync = false
			}
		}
		w.acked[w.next] = need <= 0
		w.next++
	case 3: // a chunk is removed
		if w.next > 0 && reachable > all/2 {
			c := w.rng.IntN(w.next)
			delete(w.acked, c)
			for _, o := range w.members {
				if !o.unreachable {
					delete(o.chunks, c)
					o.removed[c] = true
				}
			}
		}
	case 4:
		m.unreachable = !m.unreachable && !m.lost
	case 5, 6, 7:
		if !m.unreachable && !m.lost {
			w.backfill(m)
		}
	case 8: // a healthy cluster loses a disk, and the machine joins as a new member
		if all >= 3 && m.votes && !slices.ContainsFunc(w.members, func(o *member) bool { return !o.votes || o.unreachable || o.lost || !o.inSync }) {
			m.lost = true
			w.join(false)
			for _, o := range w.members {
				// Every member compares its chunks when another member becomes unreachable.
				o.inSync = false
			}
		}
	case 9: // a new member replaces the lost voter, or the cluster grows
		if !m.votes && m.inSync && !m.unreachable {
			m.votes = true
			w.members = slices.DeleteFunc(w.members, func(o *member) bool { return o.lost })
		} else if len(w.members) < 3 {
			w.join(false)
		}
	}
}

// missing returns an acknowledged chunk that no member has, or -1 if there is none.
func (w *world) missing() int {
	for c := range w.next {
		if w.acked[c] && !slices.ContainsFunc(w.members, func(m *member) bool { return !m.lost && m.chunks[c] }) {
			return c
		}
	}
	return -1
}

// An acknowledged chunk survives missed writes, lost disks, and the discarding of abandoned chunks.
func TestNothingAcknowledgedIsAbandoned(t *testing.T) {
	longtest.SkipConcurrent(t)
	racetest.SkipSequential(t)
	run := func(seed uint64, planted bool) error {
		w := &world{rng: rand.New(rand.NewPCG(seed, 1)), acked: map[int]bool{}, planted: planted}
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
	require.True(t, found, "the planted bug is found")
}
