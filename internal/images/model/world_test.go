//go:build full

package model

import (
	"cmp"
	"math/bits"
	"slices"
)

// The world consists of three independent replicas, clients, and messages. A message may arrive at
// any time or never. This also models failures: no messages reach a failed replica, and a crashed
// client takes no more steps.

const (
	replicas = 3
	majority = 2
	clients  = 3
	lates    = 3 // the maximum number of in-flight messages that no client waits for
	maxOps   = 8

	tags      = 2
	manifests = 2

	step = 8        // timestamps reserved for one version and its later states
	room = 8 * step // timestamps reserved for a push and the versions derived from it
)

type world struct {
	store   [replicas][keys]record
	clients [clients]struct {
		knows int32 // the client's state, as an index into model.nodes
		got   summary
		old   bool // got includes a reply from a replica that has since been wiped
	}
	late [lates]message
	ops  history
	lost int8 // the wiped replica that may not vote yet; replicas are numbered from 1
	disk bool // whether a disk may still be lost

	expired bool // the pins of the crashed client have expired
}

// newest returns the newest version of a record on any replica.
func (w *world) newest(k key) (r record) {
	for i := range w.store {
		if w.store[i][k].at > r.at {
			r = w.store[i][k]
		}
	}
	return r
}

type message struct {
	to int8 // the destination replica, numbered from 1; 0 if unused
	request
}

type history [maxOps]struct {
	status status
	result int8
	before uint8 // bit set of the operations that finished before this one began
}

func (h *history) has(s status) bool {
	for _, o := range h {
		if o.status == s {
			return true
		}
	}
	return false
}

type status uint8

const (
	waiting status = iota
	running
	ended
	died // the client crashed, and the operation may have taken effect
)

type key uint8

const (
	blob      key = iota
	destroyed     // the list of the blob's destroyed contents
	ballot        // the CASPaxos state for tag 1
	link          // the link of the blob to the repository of the manifests
	firstTag
	firstManifest = firstTag + tags
	firstUsers    = firstManifest + manifests // the back-reference lists of the blob and of each manifest
	keys          = firstUsers + 1 + manifests
)

func tag(n int8) key      { return firstTag + key(n) - 1 }
func manifest(n int8) key { return firstManifest + key(n) - 1 }

func users(of key) key {
	if of == blob {
		return firstUsers
	}
	return firstUsers + 1 + of - firstManifest
}

func (k key) isList() bool { return k == destroyed || k >= firstUsers }

// record is a replica's value for a key.
type record struct {
	state   state
	val, by int8   // val is a tag's or vote's manifest, or the blob's content; by is a vote's proposer
	at      int16  // the timestamp, or a vote's highest promise
	with    int16  // the manifest version that a tag was deleted with, or the tag version that a vote replaces
	set     uint32 // a list's entries, or a vote's winners so far

	accepted int16 // a vote's accepted ballot number
}

type state uint8

const (
	none state = iota
	alive
	deleting // marked for deletion, but still intact
	deleted
)

func (r record) isVisible() bool { return r.state == alive || r.state == deleting }

// becomes returns a copy of r with the same version, but in the state s.
func (r record) becomes(s state) record {
	r.at, r.state = r.at-r.at%step+int16(s), s
	return r
}

// next returns the record that restores r as its next version.
func (r record) next() record { return record{at: r.at - r.at%step + step, state: alive, val: r.val} }

type request struct {
	do  action
	key key
	rec record
	was int16 // the timestamp that a swap expects
	all bool  // needs the answers of all replicas
	old bool  // waits until requests from before the loss of a disk have expired
}

type action uint8

const (
	read action = iota
	add
	write   // ignored if the replica has a newer version
	swap    // a write that succeeds only if the stored timestamp equals request.was
	promise // the registry implements promise and accept as a read and a swap
	accept
	trust // lets the wiped replica vote again
)

// serve executes a request on one replica.
func (q *request) serve(r *record) (answer record, ok bool) {
	switch {
	case q.do == read, q.do == trust:
		return *r, true
	case q.do == add:
		r.set |= q.rec.set
		r.at = max(r.at, q.rec.at)
	case r.at > q.rec.at || q.do == swap && r.at != q.was:
		return record{}, q.do == write // the value has been replaced already
	case q.do == promise:
		answer, r.at = *r, q.rec.at
		return answer, true
	default:
		*r = q.rec
	}
	return record{}, true
}

// summary aggregates the replies to a request, independently of their order.
type summary struct {
	from           uint8 // bit set of the replicas that replied
	refused, taken bool  // whether any replica refused or accepted the request
	differ         bool
	newest         record // for a list, the union of all entries
}

func (s *summary) take(from int8, q *request, answer record, ok bool) {
	first := s.from == 0
	s.from |= 1 << from
	s.refused = s.refused || !ok
	s.taken = s.taken || ok
	s.differ = s.differ || !first && answer != s.newest
	if q.key.isList() {
		s.newest.set |= answer.set
		s.newest.at = max(s.newest.at, answer.at)
	} else if first || cmp.Or(cmp.Compare(answer.accepted, s.newest.accepted), cmp.Compare(answer.at, s.newest.at)) > 0 {
		s.newest = answer
	}
}

// move is one event in the model: a client's request reaches a replica, a late message reaches a
// replica, or one of the following events happens.
type move struct{ client, replica, late int8 }

// These are values of move.late.
const (
	loss    = -2 // a replica loses its disk
	crash   = -3 // client 0 crashes
	expiry  = -4 // its pins expire
	restart = -5 // the node of a single server restarts
)

// canAnswer reports whether a replica takes part in a request. A wiped replica accepts only writes.
func (m *model) canAnswer(w *world, r int8, q *request) bool {
	return r != w.lost-1 || q.do == write || q.do == add || m.planted("a replica with a new disk votes")
}

// needed returns how many answers a request needs.
func (m *model) needed(w *world, q *request) int {
	switch {
	case q.do == trust, q.do == read && q.all && m.planted("a disk is filled from one replica"):
		return 1
	case !q.all:
		return majority
	case w.lost != 0 && !m.canAnswer(w, w.lost-1, q):
		return replicas - 1
	}
	return replicas
}

// moves appends all possible next moves to the slice.
func (m *model) moves(w *world, to []move) []move {
	old := false
	for i := range w.clients {
		old = old || w.clients[i].old
	}
	for i := range w.clients {
		c := &w.clients[i]
		q := m.nodes[c.knows].next.ask
		if q == nil || q.old && (w.lost == 0 || old && !m.planted("a disk is filled at once")) {
			continue
		}
		for r := range int8(replicas) {
			if r != m.down && c.got.from>>r&1 == 0 && m.canAnswer(w, r, q) {
				to = append(to, move{int8(i), r, -1})
			}
		}
	}
	for r := int8(0); r < replicas && w.disk; r++ {
		to = append(to, move{-1, r, loss})
	}
	for l := range w.late {
		if late := &w.late[l]; late.to != 0 && late.to-1 != m.down {
			to = append(to, move{-1, late.to - 1, int8(l)})
		}
	}
	if m.restarts && w.ops.has(running) && !w.expired {
		to = append(to, move{-1, 0, restart})
	}
	if !m.crashes {
		return to
	}
	if n := m.nodes[w.clients[0].knows].next; n.ask != nil && n.ask.do != read && w.ops[n.op].status == running {
		to = append(to, move{0, 0, crash})
	}
	if w.ops.has(died) && !w.ops.has(running) && !w.expired {
		to = append(to, move{-1, 0, expiry})
	}
	return to
}

func (m *model) apply(w *world, e move) {
	if e.late == crash {
		m.crash(w, 0)
		return
	}
	if e.late == restart {
		m.restart(w)
		return
	}
	if e.late == expiry {
		m.expire(w)
		return
	}
	if e.late == loss {
		w.store[e.replica], w.lost, w.disk = [keys]record{}, e.replica+1, false
		if m.older {
			w.store[e.replica] = m.first.store[e.replica]
		}
		for i := range w.clients {
			w.clients[i].old = w.clients[i].got.from>>e.replica&1 != 0
		}
		return
	}
	if e.late >= 0 {
		q := &w.late[e.late]
		q.serve(&w.store[e.replica][q.key])
	} else {
		c := &w.clients[e.client]
		n := m.nodes[c.knows].next
		w.begin(n.op)
		answer, ok := n.ask.serve(&w.store[e.replica][n.ask.key])
		c.got.take(e.replica, n.ask, answer, ok)
		if bits.OnesCount8(c.got.from) >= m.needed(w, n.ask) {
			if n.ask.do == trust {
				w.lost = 0
			}
			w.delay(n.ask, c.got.from)
			m.proceed(w, int(e.client))
		}
	}
	for l := range w.late { // drop late messages that can no longer change anything
		if late := &w.late[l]; late.to != 0 {
			now := w.store[late.to-1][late.key]
			if late.serve(&now); now == w.store[late.to-1][late.key] {
				*late = message{}
			}
		}
	}
}

// begin records that an operation has started.
func (w *world) begin(op int8) {
	if w.ops[op].status != waiting {
		return
	}
	w.ops[op].status = running
	for k, o := range w.ops {
		if o.status >= ended {
			w.ops[op].before |= 1 << k
		}
	}
}

// delay turns a request into late messages for the replicas that have not answered.
func (w *world) delay(q *request, answered uint8) {
	for r := range int8(replicas) {
		if answered>>r&1 != 0 {
			continue
		}
		if l := slices.IndexFunc(w.late[:], func(m message) bool { return m.to == 0 }); l >= 0 {
			w.late[l] = message{r + 1, *q}
		}
	}
}

// proceed delivers the replies to client i, and records the operations that finish as a result.
func (m *model) proceed(w *world, i int) {
	c := &w.clients[i]
	for {
		c.knows, c.got, c.old = m.child(c.knows, c.got), summary{}, false
		n := m.nodes[c.knows].next
		if n.ask != nil || n.op < 0 {
			return
		}
		w.ops[n.op].status, w.ops[n.op].result = ended, n.result
	}
}

// A client is a deterministic function of the replies that it has received, so the list of these
// replies is its entire state. Each such list is a node in a tree. To find a client's next request,
// the model replays the client from the start, once for each node.
type node struct {
	client int
	parent int32
	got    summary
	next   next

	firstChild, sibling int32 // the children form a linked list that ends with dead
}

// next is a client's next step. If the field ask is unset, the client has finished the operation in
// the field op, or all of its operations if op is negative.
type next struct {
	op, result int8
	ask        *request
	isChecked  bool // see client.isChecked
}

const dead = 0 // the node of a crashed or finished client

// child returns the node that a client reaches when it receives a reply at the given parent node.
// It creates the node if needed.
func (m *model) child(parent int32, got summary) int32 {
	got.from = 0
	first := m.nodes[parent].firstChild
	for id := first; id != dead; id = m.nodes[id].sibling {
		if m.nodes[id].got == got {
			return id
		}
	}
	id := m.add(node{client: m.nodes[parent].client, parent: parent, got: got, sibling: first})
	m.nodes[parent].firstChild = id
	return id
}

func (m *model) add(n node) int32 {
	n.next = m.run(n)
	m.nodes = append(m.nodes, n)
	return int32(len(m.nodes)) - 1
}

func (m *model) run(n node) (then next) {
	c := &client{model: m, id: int16(n.client)}
	for ; n.parent != dead; n = m.nodes[n.parent] {
		c.got = append(c.got, n.got)
	}
	defer func() {
		stopped := recover()
		var ok bool
		if then, ok = stopped.(next); !ok {
			panic(stopped)
		}
	}()
	for i, o := range m.ops {
		if o.by == n.client {
			c.op = int8(i)
			c.pinNumber = 2 * c.op
			c.isChecked = false
			c.wait(next{op: c.op, result: operations[o.do](c, o)})
		}
	}
	panic(next{op: -1})
}

type client struct {
	*model
	id   int16
	op   int8
	got  []summary // the replies to replay, in reverse order
	seen int16     // the newest timestamp seen

	pinNumber int8 // identifies the operation's current pin
	isChecked bool // the operation relies on the result of checkRunning
}

// wait returns the client's next recorded reply, or aborts the replay if there is none.
func (c *client) wait(n next) summary {
	last := len(c.got) - 1
	if last < 0 {
		panic(n)
	}
	got := c.got[last]
	c.got = c.got[:last]
	c.seen = max(c.seen, got.newest.at)
	return got
}

func (c *client) ask(q request) summary {
	return c.wait(next{op: c.op, ask: &q, isChecked: c.isChecked})
}

// now returns a timestamp that is newer than any timestamp the client has seen. To model clock
// skew, each client's clock is ahead of the clocks of lower-numbered clients.
func (c *client) now() int16 {
	count := c.seen/(clients*room) + 1 + c.id
	c.seen = (count*clients + c.id) * room
	return c.seen
}

// read returns the newest version of a record, after writing that version back to a majority. For a
// list, it returns all entries.
func (c *client) read(k key) record {
	got := c.ask(request{do: read, key: k})
	if got.differ && !k.isList() && !c.planted("readers do not write back") {
		c.write(k, got.newest)
	}
	return got.newest
}

func (c *client) everywhere(k key) record { return c.ask(request{do: read, key: k, all: true}).newest }

func (c *client) write(k key, r record) { c.ask(request{do: write, key: k, rec: r}) }

// add appends a name to a list. It always creates a new entry, even if the name is already listed.
func (c *client) add(list key, name int8) {
	c.ask(request{do: add, key: list, rec: record{set: 1<<name | 1<<(8+c.op)}})
}
