//go:build full

// Package model is a model checker for the replication of tags, manifests, and blobs. It contains
// only tests. Each of three replicas executes one single-key request at a time: a read, an append
// to a list, or a write that is ignored if a newer version exists. Every request needs a majority.
//
// A record is an ABD register: readers write the newest version back, and a write that meets a
// newer version counts as successful but overwritten. One further rule makes deletions safe: only a
// client that writes a value assigns a new timestamp. Deleting or restoring a version uses the
// timestamp just above it, so that any other push wins, and concurrent deletions write identical
// records. Conditional writes are decided by CASPaxos.
//
// This file contains the client side of the protocol, with planted bugs that the tests must find.
package model

// put models a PUT of the manifest o.val with the tag o.tag.
func put(c *client, o op) int8 {
	if c.batches {
		return retag(c, o)
	}
	return putInSteps(c, o)
}

func putInSteps(c *client, o op) int8 {
	t, d := tag(o.tag), manifest(o.val)
	c.add(users(d), o.tag)
	if c.blobs && !c.needLayer(o.val) {
		return refused
	}
	before := c.read(t) // the new timestamp must be newer
	c.keep(d)
	mine := record{at: c.now(), state: alive, val: o.val}
	if c.planted("an unchanged tag is not written") && before.state == alive && before.val == o.val {
		mine = before // orders a crashed client's minority write after this push
	}
	c.write(t, mine)
	c.lookAgain(t, mine)
	return done
}

// retag reads first. If the manifest is alive, it writes the tag directly after the back-reference.
func retag(c *client, o op) int8 {
	t, d := tag(o.tag), manifest(o.val)
	before := c.read(t)
	isUnchanged := before.state == alive && before.val == o.val
	if isUnchanged || c.read(d).state != alive {
		return putInSteps(c, o)
	}
	mine := record{at: c.now(), state: alive, val: o.val}
	if !c.planted("a batch omits the back-reference of its tag") {
		c.add(users(d), o.tag)
	}
	c.write(t, mine)
	c.lookAgain(t, mine)
	return done
}

// refusedPut models a PUT that is refused after it has added a back-reference.
func refusedPut(c *client, _ op) int8 {
	c.ask(request{do: add, key: users(blob), rec: record{at: c.now()}})
	return refused
}

// undelete models the undelete of a manifest, which assigns a new timestamp as a push does.
func undelete(c *client, o op) int8 {
	if c.read(manifest(o.val)).state != deleted {
		return refused
	}
	c.write(manifest(o.val), record{at: c.now(), state: alive})
	return done
}

// keep creates or restores a manifest.
func (c *client) keep(d key) {
	switch m := c.read(d); {
	case m.state == deleting && !c.planted("deleting counts as alive"):
		c.write(d, m.next()) // before the tag, so that a client completing the deletion skips the tag
	case m.state == none, m.state == deleted:
		c.write(d, record{at: c.now(), state: alive})
	}
}

// lookAgain restores the manifest of a tag that was just set. A deletion marks the manifest and
// then reads the tags, while a push sets the tag and then reads the manifest, so at least one of
// them sees the other. The same rule applies to an index and its children.
func (c *client) lookAgain(t key, mine record) {
	d := manifest(mine.val)
	if c.planted("a push does not look again") {
		return
	}
	if m := c.read(d); m.state != alive && c.read(t) == mine {
		c.write(d, m.next())
	}
}

// get models a GET of a manifest by tag. It returns the manifest's number, or 0 if there is none.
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
				continue // the tag was deleted with its manifest
			}
			if c.planted("a pull restores with a new timestamp") {
				m.at = c.now()
			}
			c.write(d, m.next()) // help the tag's push, which is about to do this or has crashed
		}
		if m.state == none || c.blobs && c.blobLost() {
			return broken
		}
		return t.val
	}
}

// head models a HEAD of a manifest by digest.
func head(c *client, o op) int8 {
	m := c.read(manifest(o.val))
	return yes(m.state == alive || m.state == deleting)
}

// untag models a DELETE of a tag.
func untag(c *client, o op) int8 {
	if c.read(tag(o.tag)).state != alive {
		return refused
	}
	c.write(tag(o.tag), record{at: c.now(), state: deleted})
	return done
}

// remove models a DELETE of a manifest with its tags. removeUnused is the variant that fails while
// a protected tag or an index needs the manifest.
func remove(c *client, o op) int8 {
	for {
		m := c.read(manifest(o.val))
		switch m.state {
		case none, deleted:
			return refused
		case alive:
			if c.planted("a deletion takes the timestamp of a back-reference") {
				m.at = max(m.at, c.read(users(blob)).at)
			}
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

// finish models the garbage collector completing a deletion that was interrupted.
func finish(c *client, o op) int8 {
	m := c.read(manifest(o.val))
	return yes(m.state == deleting && c.removeMarked(o, m, !c.planted("a refused deletion is completed")) == done)
}

// removeMarked deletes the tags of a manifest that is marked for deletion, and then deletes the
// manifest. A refused deletion also leaves the mark, and readers treat a marked manifest as live.
// The mark alone therefore does not prove that the deletion should proceed: it stays doubtful until
// a tag is found that was deleted with this exact version of the manifest.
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

// putIf is like put, but succeeds only if the tag points to manifest 1. A CASPaxos vote decides
// which value replaces that version of the tag.
func putIf(c *client, o op) int8 {
	c.add(users(manifest(o.val)), o.tag)
	for {
		t := c.read(tag(o.tag))
		if t.state != alive || t.val != 1 {
			return refused
		}
		c.keep(manifest(o.val))
		next, hasWon := c.replaceTag(o, t)
		if hasWon && next.state == alive {
			c.lookAgain(tag(o.tag), next)
		}
		if hasWon {
			return done
		}
	}
}

// replaceTag proposes o.val as the successor of the version t of a tag. It returns the record that
// it has written, if any.
func (c *client) replaceTag(o op, t record) (next record, hasWon bool) {
	me := c.op + 1
	won := c.change(func(old record) record {
		if old.with >= t.at {
			return old
		}
		return record{with: t.at, val: o.val, by: me, set: old.set | 1<<me}
	})
	if won.with == t.at {
		next = t.next()
		next.val = won.val
		c.write(tag(o.tag), next) // also on behalf of another winner, which may have crashed
	}
	return next, won.set>>me&1 != 0 // this client may have won without seeing the reply
}

// change runs CASPaxos: it replaces the vote's value with f's result and returns that result.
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

// needBlob reports whether the blob exists, and protects it for a manifest that is about to be
// pushed.
func (c *client) needBlob(d int8) bool {
	late := c.planted("a user is added after the blob was read")
	if !late {
		c.add(users(blob), d)
	}
	exists := c.keepBlob()
	if late {
		c.add(users(blob), d)
	}
	return exists
}

// needLayer is needBlob for a push of the manifest d. If the scenario models the link, the push
// adds no back-reference to the blob itself. It relies on the back-reference of the link.
func (c *client) needLayer(d int8) bool {
	if !c.links {
		return c.needBlob(d)
	}
	return c.read(link).state == alive && c.keepBlob()
}

// keepBlob reports whether the blob exists, and revives it if it is marked for deletion.
func (c *client) keepBlob() bool {
	b := c.read(blob)
	for b.state == deleting { // a removal needs all replicas and a revival only one, so they cannot both succeed
		if c.ask(request{do: swap, key: blob, rec: b.next(), was: b.at}).taken || c.planted("a removed blob is restored") {
			b = b.next()
			c.write(blob, b)
		} else {
			b = c.read(blob)
		}
	}
	return b.state == alive
}

// mount models a mount of the blob. If the blob is alive, the mount writes the link directly after
// the back-reference, and only then reads the blob again. A cluster commits these two writes as one
// log entry. The model lets other requests run between them, which covers more cases.
func mount(c *client, _ op) int8 {
	if c.read(blob).state != alive {
		if !c.needBlob(0) {
			return refused
		}
		c.write(link, record{at: c.now(), state: alive})
		return done
	}
	late := c.planted("a link is written before its back-reference")
	if !late {
		c.add(users(blob), 0)
	}
	c.write(link, record{at: c.now(), state: alive})
	if late {
		c.add(users(blob), 0)
	}
	switch {
	case c.planted("a mount does not look again"):
		return done
	case c.planted("a mount does not revive the blob"):
		return yes(c.read(blob).state != deleted)
	}
	return yes(c.keepBlob())
}

// putBlob models a PUT of the blob, which uploads a new copy of the content.
func putBlob(c *client, _ op) int8 {
	if !c.needBlob(0) {
		c.write(blob, record{at: c.now(), state: alive, val: c.op + 1})
	}
	return done
}

// putNewBlob is like putBlob, with ordered batches. If the blob has never existed, it writes the
// blob directly after the back-reference, and only then reads the blob again.
func putNewBlob(c *client, o op) int8 {
	if c.read(blob).state != none {
		return putBlob(c, o)
	}
	late := c.planted("a new blob is written before its back-reference")
	if !late {
		c.add(users(blob), 0)
	}
	c.write(blob, record{at: c.now(), state: alive, val: c.op + 1})
	if late {
		c.add(users(blob), 0)
	}
	if !c.planted("a new blob is not read again") && !c.keepBlob() {
		c.write(blob, record{at: c.now(), state: alive, val: c.op + 1})
	}
	return done
}

// putUnusedBlob models a PUT of the blob to another repository, whose link is then purged.
func putUnusedBlob(c *client, _ op) int8 {
	c.write(blob, record{at: c.now(), state: alive, val: c.op + 1})
	return done
}

// purge removes the blob and destroys its content, unless the blob has back-references. Garbage
// collection takes the same steps, but leaves the content in the trash.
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

// fill backfills a wiped replica from the other two. Until then, the replica takes writes but is
// not part of the read quorum. A write that reached the lost disk may still be acknowledged, so
// fill waits until such requests have expired.
func fill(c *client, _ op) int8 {
	for i := range keys {
		k := (firstTag + i) % keys
		if k == link {
			continue // no scenario has both a link and a lost disk
		}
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

// rewrite breaks the timestamp rule on purpose. It rewrites an unchanged tag with a new timestamp,
// as a deletion might do to make concurrent pushes fail. Checking on each replica that the tag is
// unchanged does not make this safe.
func rewrite(c *client, o op) int8 {
	t := c.read(tag(o.tag))
	renewed := t
	renewed.at = c.now()
	c.ask(request{do: swap, key: tag(o.tag), rec: renewed, was: t.at})
	return done
}
