// Package model is a model of how tags, manifests, and blobs are replicated; it holds tests only. Three replicas
// execute one request for one key at a time: read; append to a list; write, unless something newer is there. A majority
// has to answer.
//
// A record is an ABD register: readers write the newest version back, and a write that meets a newer one counts, since the
// value has been replaced. On top of that, one rule makes deletions safe: only a client that writes a value gives it a new
// timestamp. Whoever removes or restores a version takes the number behind it, so that every other push wins, and all
// who do the same write the same. What depends on a value is decided by a vote, CASPaxos.
//
// This file has what clients do. Mistakes are planted where somebody might make them; the tests must find each.
package model

// put is PUT of manifest o.val with tag o.tag.
func put(c *client, o op) int8 {
	t, d := tag(o.tag), manifest(o.val)
	c.add(users(d), o.tag)
	if c.blobs && !c.needBlob(o.val) {
		return refused
	}
	before := c.read(t) // the new timestamp must be newer
	c.keep(d)
	mine := record{at: c.now(), state: alive, val: o.val}
	if c.planted("an unchanged tag is not written") && before.state == alive && before.val == o.val {
		mine = before // then what a dead client has left in a minority comes after this push
	}
	c.write(t, mine)
	c.lookAgain(t, mine)
	return done
}

// keep makes a manifest alive.
func (c *client) keep(d key) {
	switch m := c.read(d); {
	case m.state == deleting && !c.planted("deleting counts as alive"):
		c.write(d, m.next()) // before the tag, so that whoever completes the deletion leaves that alone
	case m.state == none, m.state == deleted:
		c.write(d, record{at: c.now(), state: alive})
	}
}

// lookAgain restores the manifest of a tag that was just set. A deletion marks the manifest, then reads the tags. This is
// the other way round, so at least one sees the other. An index and its children do the same.
func (c *client) lookAgain(t key, mine record) {
	d := manifest(mine.val)
	if c.planted("a push does not look again") {
		return
	}
	if m := c.read(d); m.state != alive && c.read(t) == mine {
		c.write(d, m.next())
	}
}

// get is GET by tag. It returns the manifest, or 0.
func get(c *client, o op) int8 {
	for {
		t := c.read(tag(o.tag))
		if t.state != alive {
			return 0
		}
		d := manifest(t.val)
		m := c.read(d)
		if m.state == deleted {
			if c.read(tag(o.tag)) != t {
				continue // it was deleted with its manifest
			}
			if c.planted("a pull restores with a new timestamp") {
				m.at = c.now()
			}
			c.write(d, m.next()) // the push of the tag is about to do so, or has died
		}
		if m.state == none || c.blobs && c.blobLost() {
			return broken
		}
		return t.val
	}
}

// head is HEAD by digest.
func head(c *client, o op) int8 {
	m := c.read(manifest(o.val))
	return yes(m.state == alive || m.state == deleting)
}

// untag is DELETE of a tag.
func untag(c *client, o op) int8 {
	if c.read(tag(o.tag)).state != alive {
		return refused
	}
	c.write(tag(o.tag), record{at: c.now(), state: deleted})
	return done
}

// remove is DELETE of a manifest with its tags. removeUnused is refused while something needs the manifest: a protected
// tag, or an index.
func remove(c *client, o op) int8 {
	for {
		m := c.read(manifest(o.val))
		switch m.state {
		case none, deleted:
			return refused
		case alive:
			m = m.becomes(deleting)
			c.write(manifest(o.val), m)
		}
		if c.planted("a manifest is deleted before its tags") {
			c.write(manifest(o.val), m.becomes(deleted))
		}
		if result := c.removeMarked(o, m, false); result != again {
			return result
		}
	}
}

// finish has the garbage collector complete a deletion that was interrupted.
func finish(c *client, o op) int8 {
	m := c.read(manifest(o.val))
	return yes(m.state == deleting && c.removeMarked(o, m, !c.planted("a refused deletion is completed")) == done)
}

// removeMarked deletes the tags of a manifest, and then itself. A refusal changes nothing: it leaves the mark, which reads
// as alive. So a deletion is doubtful until a tag turns up that was deleted with this very version.
func (c *client) removeMarked(o op, m record, doubtful bool) int8 {
	d := manifest(o.val)
	var tagged [tags + 1]record
	used := false
	listed := c.read(users(d)).set
	for n := range tagged {
		if listed>>n&1 == 0 {
			continue
		}
		t := c.read(tag(int8(n)))
		if t.state == alive && t.val == o.val {
			tagged[n], used = t, true
		}
		doubtful = doubtful && (t.state != deleted || t.val != o.val || t.with != m.at)
	}
	switch {
	case doubtful:
		return refused
	case used && o.do == "removeUnused":
		if c.planted("a refusal restores the manifest") {
			c.write(d, m.next())
		}
		return refused
	case used && c.read(d).at > m.becomes(deleted).at && !c.planted("a deletion does not look again"):
		return again // the tags belong to a later push
	}
	for n, t := range tagged {
		if t.state == alive {
			t = t.becomes(deleted)
			t.with = m.at
			c.write(tag(int8(n)), t)
		}
	}
	c.write(d, m.becomes(deleted))
	return done
}

// putIf is put under the condition that the tag points to manifest 1. The vote decides what replaces this version.
func putIf(c *client, o op) int8 {
	c.add(users(manifest(o.val)), o.tag)
	for {
		t := c.read(tag(o.tag))
		if t.state != alive || t.val != 1 {
			return refused
		}
		c.keep(manifest(o.val))
		me := c.op + 1
		won := c.change(func(old record) record {
			if old.with >= t.at {
				return old
			}
			return record{with: t.at, val: o.val, by: me, set: old.set | 1<<me}
		})
		if won.with == t.at {
			next := t.next()
			next.val = won.val
			c.write(tag(o.tag), next) // also for another client, who may have died
			if won.by == me {
				c.lookAgain(tag(o.tag), next)
			}
		}
		if won.set>>me&1 != 0 { // perhaps it has won, and lost the answer
			return done
		}
	}
}

// change replaces the value of the vote by what f makes of it, and returns that.
func (c *client) change(f func(old record) record) record {
	for {
		number := c.now()
		last := c.ask(request{do: promise, key: ballot, rec: record{at: number}})
		if last.refused {
			continue
		}
		next := f(last.newest)
		next.at, next.accepted = number, number
		if !c.ask(request{do: accept, key: ballot, rec: next}).refused || c.planted("a minority decides") {
			return next
		}
	}
}

// needBlob reports whether the blob is there, and keeps it for a manifest that is about to be pushed.
func (c *client) needBlob(d int8) bool {
	late := c.planted("a user is added after the blob was read")
	if !late {
		c.add(users(blob), d)
	}
	b := c.read(blob)
	for b.state == deleting { // a removal needs all replicas, and this needs one: so one of the two fails
		if c.ask(request{do: swap, key: blob, rec: b.next(), was: b.at}).taken || c.planted("a removed blob is restored") {
			b = b.next()
			c.write(blob, b)
		} else {
			b = c.read(blob)
		}
	}
	if late {
		c.add(users(blob), d)
	}
	return b.state == alive
}

// putBlob is PUT of the blob, with content of its own.
func putBlob(c *client, _ op) int8 {
	if !c.needBlob(0) {
		c.write(blob, record{at: c.now(), state: alive, val: c.op + 1})
	}
	return done
}

// purge removes the blob and destroys its content, unless it has users. Garbage collection does the same, but waits for a
// day after it has marked the blob.
func purge(c *client, _ op) int8 {
	b := c.everywhere(blob)
	if b.state != alive && b.state != deleting {
		return refused
	}
	marked := b.becomes(deleting)
	c.write(blob, marked)
	if c.read(users(blob)).set != 0 {
		return refused
	}
	removal := request{do: swap, key: blob, rec: marked.becomes(deleted), was: marked.at, all: !c.planted("a majority removes a blob")}
	if c.ask(removal).refused {
		return refused
	}
	c.ask(request{do: add, key: destroyed, rec: record{set: 1 << b.val}, all: true})
	return done
}

func (c *client) blobLost() bool {
	b := c.read(blob)
	return b.state == none || b.state == deleted || c.read(destroyed).set>>b.val&1 != 0
}

// fill gives a replica that has lost its disk what the two others have. Until then, it takes writes, but has no say in what
// is there. A write that the lost disk had taken may still be acknowledged: fill waits until such requests have expired.
func fill(c *client, _ op) int8 {
	for i := range keys {
		k := (firstTag + i) % keys
		got := c.ask(request{do: read, key: k, all: true, old: i == 0}).newest
		switch {
		case k == ballot:
			if !c.planted("votes are not held again") {
				c.change(func(old record) record { return old })
			}
		case k.isList():
			c.ask(request{do: add, key: k, rec: got, all: true})
		default:
			c.ask(request{do: write, key: k, rec: got, all: true})
		}
	}
	c.ask(request{do: trust})
	return done
}

// rewrite is what the rule forbids. A deletion could write the tags that it leaves alone once more, with a new timestamp, so
// that pushes in progress fail. It would do so only where they are unchanged, and that does not help.
func rewrite(c *client, o op) int8 {
	t := c.read(tag(o.tag))
	renewed := t
	renewed.at = c.now()
	c.ask(request{do: swap, key: tag(o.tag), rec: renewed, was: t.at})
	return done
}
