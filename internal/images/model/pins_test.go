//go:build full

package model

// This file adds pins to the protocol, and an index to the world. A pin is an entry in a manifest's
// back-references that belongs to one request, which releases it when it ends. A deletion gives way
// to the pinned pushes of its manifest, and an index gives way to the pinned deletions of its
// children. The operations in protocol_test.go take no pins, like those of the cache.

const (
	platform int8 = 1
	index    int8 = 2 // lists the platform
	other    int8 = 3 // an image that is never deleted, and so needs no record

	// These are positions in the bit set of a back-reference list, after those of the tags.
	indexBit     = 3
	firstPin     = 4 // two for each operation
	firstRelease = firstPin + 2*maxPinners
	maxPinners   = 6

	// restarted holds the bit set of the operations that began before the node's start. It takes
	// the key of the link, which no scenario with an index has.
	restarted = link
)

// isOlder reports whether the client is a registry of an earlier version, which ignores pins.
func (c *client) isOlder() bool { return c.withoutPins>>c.id&1 == 1 }

// pin pins the manifest d, and announces the tags in the given bit set with the same append.
func (c *client) pin(d int8, tags uint32) {
	c.ask(request{do: add, key: users(manifest(d)), rec: record{set: 1<<(firstPin+c.pinNumber) | tags}})
}

func (c *client) unpin(d int8) {
	c.ask(request{do: add, key: users(manifest(d)), rec: record{set: 1 << (firstRelease + c.pinNumber)}})
}

// mustGiveWay reports whether a list has the pin of an operation that satisfies the function is.
// The registry would wait and read again. In the model, a later operation stands for that attempt.
func (c *client) mustGiveWay(list record, is func(op) bool) bool {
	for i, o := range c.ops {
		isHeld := (list.set>>firstPin&^(list.set>>firstRelease))>>(2*i)&0b11 != 0
		if isHeld && is(o) && c.withoutPins>>o.by&1 == 0 {
			return !c.isOlder()
		}
	}
	return false
}

func (o op) pushes() bool { return o.do == "push" || o.do == "retag" || o.do == "push if" }
func (o op) deletes() bool {
	return o.do == "delete" || o.do == "collect" || o.do == "complete" || o.do == "force"
}

// push models a PUT of the manifest o.val, with the tag o.tag unless that is 0. The variant retag
// expects a live manifest, and neither rewrites it nor announces its references. The variant
// "push if" requires tag 1 to point to the other image.
func push(c *client, o op) int8 {
	c.seen = max(c.seen, 2*clients*room) // the initial world is older than any clock skew
	at := c.now()
	readsFirst := o.do == "retag" && c.planted("the pin shares the batch of the tag")
	if readsFirst && c.read(manifest(o.val)).state != alive {
		return busy
	}
	if o.tag != 0 || (o.val == index && !c.planted("an index without a tag takes no pin")) {
		c.pin(o.val, 1<<o.tag)
	}
	result := done
	if !readsFirst {
		result = c.storeManifest(o, at)
	}
	if result != done || o.tag == 0 {
		c.unpin(o.val)
		return result
	}
	if c.planted("a push releases its pin before the tag") {
		c.unpin(o.val)
	}
	mine, isSet := c.setTag(o)
	c.unpin(o.val)
	if !isSet {
		return stored
	}
	return c.restoreIfDeleted(o, mine)
}

// storeManifest makes sure that a pinned manifest is live, and that it has its platform.
func (c *client) storeManifest(o op, at int16) int8 {
	d := manifest(o.val)
	if o.do == "retag" {
		if c.read(d).state != alive || !c.checkRunning() {
			return busy
		}
		return done
	}
	m, result := c.announce(o.val, at)
	if result != done {
		return result
	}
	if !c.planted("a push outlives the node") && !c.checkRunning() {
		return busy
	}
	c.write(d, record{at: max(at, m.at), state: alive})
	return done
}

// checkRunning reports whether the operation's pin and announcements still count.
func (c *client) checkRunning() bool {
	if !c.restarts {
		return true
	}
	c.isChecked = c.read(restarted).set>>c.op&1 == 0
	return c.isChecked
}

// announce reads the manifest d. For the index, it first adds a back-reference to the platform, and
// afterwards checks that the platform exists.
func (c *client) announce(d int8, at int16) (m record, result int8) {
	p := manifest(platform)
	if d == index {
		c.ask(request{do: add, key: users(p), rec: record{set: 1 << indexBit, at: at}})
	}
	m = c.read(manifest(d))
	if m.state != alive && m.at >= at {
		return m, busy // the deletion supersedes the back-reference
	}
	if d != index {
		return m, done
	}
	child := c.read(p)
	if child.state == deleting && !c.isOlder() {
		if c.mustGiveWay(c.read(users(p)), op.deletes) && !c.planted("an index ignores pins") {
			return m, busy
		}
		if !c.planted("the platform is not read again") {
			child = c.read(p)
		}
		if !c.checkRunning() {
			return m, busy
		}
	}
	exists := c.revive(child)
	c.isChecked = false
	return m, yes(exists)
}

// revive clears the platform's mark, which defeats a deletion without a pin. It reports whether the
// platform exists.
func (c *client) revive(child record) bool {
	if child.state == deleting && !c.planted("an index does not revive its platform") {
		c.write(manifest(platform), child.next())
	}
	return child.isVisible()
}

func (c *client) setTag(o op) (mine record, isSet bool) {
	before := c.read(tag(o.tag))
	if o.do != "push if" {
		mine = record{at: c.now(), state: alive, val: o.val}
		c.write(tag(o.tag), mine)
		return mine, true
	}
	if before.state != alive || before.val != other {
		return mine, false
	}
	return c.replaceTag(o, before)
}

// restoreIfDeleted protects a tag from a deletion without a pin. The push has released its own pin,
// so it may also meet a pinned deletion, which has seen the tag and must not be undone.
func (c *client) restoreIfDeleted(o op, mine record) int8 {
	d := manifest(o.val)
	if c.planted("a push relies on its pin alone") || c.read(d).state == alive {
		return done
	}
	c.pinNumber++
	if !c.planted("a restoration takes no pin") {
		c.pin(o.val, 0)
	}
	result := done
	isLeftToDeletion := c.mustGiveWay(c.read(users(d)), op.deletes) && !c.planted("a restoration ignores pins")
	if !isLeftToDeletion && c.read(tag(o.tag)) == mine {
		result = c.restore(o, mine)
	}
	c.unpin(o.val)
	return result
}

// restore stores the manifest of a tag again. If the platform is gone, it deletes the tag instead.
func (c *client) restore(o op, mine record) int8 {
	d, p := manifest(o.val), manifest(platform)
	if o.val == index {
		c.ask(request{do: add, key: users(p), rec: record{set: 1 << indexBit, at: c.now()}})
		if !c.revive(c.read(p)) {
			c.write(tag(o.tag), mine.becomes(deleted))
			return refused
		}
	}
	if m := c.read(d); m.state != alive {
		c.write(d, m.next())
	}
	return done
}

// pushOther points a tag to the other image.
func pushOther(c *client, o op) int8 {
	c.read(tag(o.tag))
	c.write(tag(o.tag), record{at: c.now(), state: alive, val: other})
	return done
}

// deleteManifest models a DELETE of a manifest with its tags. Garbage collection has two variants:
// collect deletes only an untagged manifest, and complete only finishes an interrupted deletion.
func deleteManifest(c *client, o op) int8 {
	m := c.read(manifest(o.val))
	if !m.isVisible() {
		return refused
	}
	c.pin(o.val, 0)
	result := c.markAndDelete(o, m.becomes(deleting), true)
	c.unpin(o.val)
	return result
}

// force models the deletion by a purge. If it has to give way, it tries again without any pins.
func force(c *client, o op) int8 {
	if result := deleteManifest(c, o); result != busy {
		return result
	}
	m := c.read(manifest(o.val))
	if !m.isVisible() {
		return refused
	}
	c.pinNumber++
	if c.planted("a purge that ignores pins takes one") {
		c.pin(o.val, 0)
	}
	result := c.markAndDelete(o, m.becomes(deleting), false)
	c.unpin(o.val)
	return result
}

func (c *client) markAndDelete(o op, marked record, usesPins bool) int8 {
	d := manifest(o.val)
	c.write(d, marked)
	list := c.read(users(d))
	if list.set>>indexBit&1 == 1 {
		if i := c.read(manifest(index)); i.isVisible() || i.at < list.at {
			return refused // the index exists, or is being pushed
		}
	}
	if usesPins && c.mustGiveWay(list, op.pushes) && !c.planted("a deletion ignores pins") {
		return busy
	}
	var tagged [tags + 1]record
	isTagged, wasInterrupted := false, false
	for n := int8(1); n <= tags; n++ {
		if list.set>>n&1 == 0 {
			continue
		}
		t := c.read(tag(n))
		if t.state == alive && t.val == o.val {
			tagged[n], isTagged = t, true
		}
		wasInterrupted = wasInterrupted || (t.state == deleted && t.val == o.val && t.with == marked.at)
	}
	if (o.do == "collect" && isTagged) || (o.do == "complete" && !wasInterrupted) {
		return refused
	}
	readsAgain := isTagged || !c.planted("only a tagged manifest is read again")
	if readsAgain && c.read(d).at > marked.becomes(deleted).at {
		return busy
	}
	if !c.planted("a deletion outlives the node") && !c.checkRunning() {
		return busy
	}
	for n, t := range tagged {
		if t.state == alive {
			t = t.becomes(deleted)
			t.with = marked.at
			c.write(tag(int8(n)), t)
		}
	}
	c.write(d, marked.becomes(deleted))
	return done
}

// crash stops a client. Its current request may still reach the replicas that have not answered.
func (m *model) crash(w *world, client int) {
	c := &w.clients[client]
	n := m.nodes[c.knows].next
	w.delay(n.ask, c.got.from)
	w.ops[n.op].status = died
	c.knows, c.got = dead, summary{}
}

// expire lets so much time pass that all pins and announcements expire. It assumes that each write
// has been lost by then, or has been copied to all replicas.
func (m *model) expire(w *world) {
	w.expired = true
	if !m.planted("a pin expires before the writes of its request") {
		w.late = [lates]message{}
	}
	for k := firstTag; k < firstUsers; k++ {
		newest := w.newest(k)
		for r := range w.store {
			w.store[r][k] = newest
		}
	}
	for r := range w.store {
		for n := int8(1); n <= manifests; n++ {
			list := &w.store[r][users(manifest(n))]
			list.at = 0
			for i, o := range w.ops {
				if o.status == died || o.status == running {
					list.set |= 0b11 << (firstRelease + 2*i)
				}
			}
		}
	}
}

// restart kills a single server with its node, and ends all pins and announcements at once. A
// command survives between two requests. The model assumes that it does not pause for a whole
// restart after checkRunning, so its next request then fails.
func (m *model) restart(w *world) {
	if m.planted("a command takes its own start for that of the node") {
		m.expire(w)
		return
	}
	var survivors uint32
	for i := range w.clients {
		n := m.nodes[w.clients[i].knows].next
		switch {
		case n.ask == nil || w.ops[n.op].status != running:
		case i == 0 || w.clients[i].got.from != 0 || n.isChecked:
			m.crash(w, i)
		default:
			survivors |= 1 << n.op
		}
	}
	m.expire(w)
	for r := range w.store {
		w.store[r][restarted] = record{at: 1, set: survivors}
	}
}
