//go:build full

package model

import (
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"
)

// model holds a scenario and the state of its exploration.
type model struct {
	scenario
	first  world
	nodes  []node
	judged map[history]string
	valid  history // the history most recently found valid; most moves do not change it
	path   []move  // the moves of the current walk
	down   int8    // the unresponsive replica, or -1 for none
}

type scenario struct {
	ops     []op
	blobs   bool         // the manifests need the blob and do not exist initially
	links   bool         // together with blobs: the manifests also need the link, which only a mount writes
	batches bool         // without blobs: a push announces its tag in the batch that writes it
	disk    bool         // a replica loses its disk
	older   bool         // the replacement disk holds the initial state instead of being empty
	start   func(*world) // optionally modifies the initial world
	mistake string       // the planted bug

	indexes     bool  // m2 is an index of m1, and the operations are those of pins_test.go
	crashes     bool  // with indexes: client 0 may crash, and its pins may then expire
	restarts    bool  // with indexes: client 0 is a single server, and the others are commands
	withoutPins uint8 // with indexes: bit set of the clients that run an earlier version
}

func (s *scenario) planted(mistake string) bool { return s.mistake == mistake }

func newModel(s scenario) *model {
	m := &model{scenario: s, down: -1, judged: make(map[history]string)}
	m.nodes = []node{{next: next{op: -1}}} // node 0 is the dead client
	for r := range m.first.store {
		store := &m.first.store[r]
		if s.blobs {
			store[blob] = record{at: clients * room, state: alive}
			continue
		}
		for n := int8(1); n <= manifests; n++ {
			store[manifest(n)] = record{at: clients * room, state: alive}
		}
		for n := int8(1); n <= tags; n++ {
			store[tag(n)] = record{at: 2 * clients * room, state: alive, val: 1}
			store[users(manifest(1))].set |= 1 << n
		}
	}
	for i := range m.first.clients {
		m.first.clients[i].knows = m.add(node{client: i, parent: dead})
	}
	m.first.disk = s.disk
	if s.start != nil {
		s.start(&m.first)
	}
	return m
}

// trail is the sequence of moves that led to a world.
type trail struct {
	before *trail
	move   move
}

// moves returns the moves of the trail, oldest first.
func (t *trail) moves() (moves []move) {
	for ; t != nil; t = t.before {
		moves = append(moves, t.move)
	}
	slices.Reverse(moves)
	return moves
}

// visit explores all reachable worlds breadth-first and returns their number. It stops at the first
// violation, or after maxWorlds unless that is 0.
func (m *model) visit(maxWorlds int) (worlds int, err error) {
	type place struct {
		world
		came *trail
	}
	seen := make(map[uint64]struct{})
	var moves []move
	for now := []place{{world: m.first}}; len(now) > 0; {
		var then []place
		for i := range now {
			moves = m.moves(&now[i].world, moves[:0])
			for _, e := range moves {
				p := place{now[i].world, &trail{now[i].came, e}}
				m.apply(&p.world, e)
				h := p.hash()
				if _, ok := seen[h]; ok {
					continue
				}
				seen[h] = struct{}{}
				if wrong := m.wrong(&p.world); wrong != "" {
					return len(seen), m.explain(p.came.moves(), wrong)
				}
				if len(seen) == maxWorlds {
					return maxWorlds, nil
				}
				then = append(then, p)
			}
		}
		now = then
	}
	return len(seen), nil
}

var seed = maphash.MakeSeed()

// hash returns a hash of the world. Worlds that differ only by a permutation of the replicas have
// the same hash.
func (w *world) hash() (h uint64) {
	rest := *w
	for r := range w.store {
		one := maphash.Comparable(seed, w.store[r])
		for i := range w.clients {
			one += uint64(w.clients[i].got.from>>r&1) << (16 * i)
			rest.clients[i].got.from = 0
		}
		for _, late := range w.late {
			if int(late.to)-1 == r {
				one += maphash.Comparable(seed, late.request)
			}
		}
		if int(w.lost)-1 == r {
			one, rest.lost = ^one, 1
		}
		h += maphash.Comparable(seed, one)
	}
	rest.store, rest.late = [replicas][keys]record{}, [lates]message{}
	return h + maphash.Comparable(seed, rest)
}

// longest is an upper bound on the number of moves in a scenario.
const longest = 5000

// walk makes random moves until all operations have finished.
func (m *model) walk(rng *rand.Rand) error {
	m.down = -1
	if !m.blobs && !m.disk && rng.IntN(8) == 0 { // a purge and a backfill need all replicas
		m.down = int8(rng.IntN(replicas))
	}
	w, turn := m.first, 0
	m.path = m.path[:0]
	moves := make([]move, 0, (clients+1)*replicas+lates)
	for range longest {
		if moves = m.moves(&w, moves[:0]); len(moves) == 0 {
			break
		}
		e := moves[rng.IntN(len(moves))]
		for range rng.IntN(6) { // most bugs need only a few context switches at the right moments
			if int(e.client) != turn {
				e = moves[rng.IntN(len(moves))]
			}
		}
		turn = int(e.client)
		m.apply(&w, e)
		m.path = append(m.path, e)
		if wrong := m.wrong(&w); wrong != "" {
			return m.explain(m.path, wrong)
		}
	}
	for i, o := range m.ops {
		if w.ops[i].status < ended && w.clients[o.by].knows != dead {
			return m.explain(m.path, fmt.Sprintf("%d does not end", i))
		}
	}
	return nil
}

// explain formats a counterexample: the requests that each operation sent to each replica.
func (m *model) explain(moves []move, wrong string) error {
	var b strings.Builder
	w := m.first
	for _, e := range moves {
		if e.late <= loss {
			events := map[int8]string{loss: fmt.Sprintf("%c loses its disk", 'A'+e.replica), crash: "client 0 crashes", expiry: "the pins expire", restart: "the node restarts"}
			b.WriteString("\n  " + events[e.late])
			m.apply(&w, e)
			continue
		}
		who, q := "late", &w.late[max(e.late, 0)].request
		if e.late < 0 {
			n := m.nodes[w.clients[e.client].knows].next
			who, q = fmt.Sprint(n.op, " ", m.ops[n.op].do), n.ask
		}
		store := w.store[e.replica]
		answer, ok := q.serve(&store[q.key])
		fmt.Fprintf(&b, "\n  %-12s %c %v", who, 'A'+e.replica, q)
		if q.do == read {
			fmt.Fprintf(&b, ": %v", answer)
		} else if !ok {
			b.WriteString(": refused")
		}
		before := w.ops
		m.apply(&w, e)
		for i := range m.ops {
			if before[i].status < ended && w.ops[i].status == ended {
				fmt.Fprintf(&b, "\n%d ends: %d", i, w.ops[i].result)
			}
		}
	}
	return fmt.Errorf("%s, after %v%s", wrong, m.ops, b.String())
}

func (q *request) String() string {
	do := [...]string{"reads", "adds to", "writes", "swaps", "promises", "accepts", "trusts"}[q.do]
	key := [keys]string{"blob", "destroyed", "ballot", "link", "t1", "t2", "m1", "m2", "users of blob", "users of m1", "users of m2"}[q.key]
	if q.do == read {
		return do + " " + key
	}
	return fmt.Sprint(do, " ", key, " ", q.rec)
}

func (r record) String() string {
	return fmt.Sprintf("{%s %d @%d+%d %b}", [...]string{"-", "alive", "deleting", "deleted"}[r.state], r.val, r.at/room, r.at%room, r.set)
}
