//go:build full

package model

import "fmt"

// This file checks the invariants: the clients' history is linearizable, and no existing object
// references a deleted one.

// op is an operation of a client.
type op struct {
	by       int    // the client
	do       string // a key of operations
	tag, val int8   // val is a manifest
}

var operations = map[string]func(*client, op) int8{
	"put": put, "put if": putIf, "get": get, "head": head, "untag": untag, "remove": remove, "removeUnused": remove, "finish": finish,
	"put blob": putBlob, "purge": purge, "rewrite": rewrite, "fill": fill, "undelete": undelete, "refused put": refusedPut,
	"mount": mount, "put new blob": putNewBlob, "put unused blob": putUnusedBlob,
	"push": push, "retag": push, "push if": push, "push other": pushOther, "delete": deleteManifest, "collect": deleteManifest, "complete": deleteManifest,
	"force": force,
}

// These are the results of operations. The operation get returns a manifest's number instead.
const (
	refused int8 = 0
	done    int8 = 1
	broken  int8 = -1 // a referenced object is missing
	again   int8 = -2
	busy    int8 = -3 // the request gave way to another one
	stored  int8 = -4 // a conditional push has stored its manifest, but has not set its tag
)

func yes(ok bool) int8 {
	if ok {
		return done
	}
	return refused
}

// wrong describes the violated invariant, or returns "" if there is none.
func (m *model) wrong(w *world) string {
	if m.indexes {
		return m.wrongOutcome(w)
	}
	if w.ops != m.valid {
		wrong, ok := m.judged[w.ops]
		if !ok {
			wrong = m.judge(&w.ops)
			m.judged[w.ops] = wrong
		}
		if wrong != "" {
			return wrong
		}
		m.valid = w.ops
	}
	for i := range m.ops {
		if w.ops[i].status < ended {
			return ""
		}
	}
	for n := int8(1); n <= tags; n++ {
		if t := w.newest(tag(n)); t.state == alive && w.newest(manifest(t.val)).state == deleted {
			return fmt.Sprintf("t%d points to m%d, which is deleted", n, t.val)
		}
	}
	b := w.newest(blob)
	if b.state != deleted && w.store[0][destroyed].set>>b.val&1 == 0 {
		return ""
	}
	for n := int8(1); n <= manifests && m.blobs; n++ {
		if w.newest(manifest(n)).state == alive {
			return fmt.Sprintf("m%d needs the blob, which is gone", n)
		}
	}
	for i, o := range m.ops {
		addsBlob := o.do == "mount" || o.do == "put new blob"
		if addsBlob && w.ops[i].status == ended && w.ops[i].result == done {
			return fmt.Sprintf("%d has added the blob, which is gone", i)
		}
	}
	return ""
}

func (m *model) judge(h *history) string {
	for i, o := range m.ops {
		if h[i].status == ended && h[i].result == broken {
			return fmt.Sprintf("%d finds a tag, and something is missing", i)
		}
		if o.do == "put" && h[i].status == ended && h[i].result == refused && i > 0 && m.ops[i-1] == (op{by: o.by, do: "put blob"}) {
			return fmt.Sprintf("%d is refused, though its client has just pushed the blob", i)
		}
	}
	for n := int8(1); n <= tags; n++ {
		if !m.ordered(h, m.first.store[0][tag(n)].val, n, op.onTag) {
			return fmt.Sprintf("no order explains the observations of t%d", n)
		}
	}
	for n := int8(1); n <= manifests; n++ {
		if !m.ordered(h, yes(m.first.store[0][manifest(n)].state != none), n, op.onManifest) {
			return fmt.Sprintf("no order explains the observations of m%d", n)
		}
	}
	return ""
}

// ordered checks linearizability. It searches for an order of all finished operations, plus any
// subset of the unfinished operations, that respects real time and explains their results. A push
// takes effect twice: it stores a manifest, and may restore it after setting the tag.
func (m *model) ordered(h *history, start, n int8, apply func(o op, n, value, result int8, known bool) (int8, bool)) bool {
	var begun, must uint16
	for i, o := range m.ops {
		if h[i].status != waiting {
			begun |= 1 << i
			if o.do == "put" {
				begun |= 1 << (i + maxOps)
			}
		}
		if h[i].status == ended {
			must |= 1 << i
		}
	}
	var try func(value int8, left uint16) bool
	try = func(value int8, left uint16) bool {
		if left&must == 0 {
			return true
		}
		for k := range 2 * maxOps {
			i := k % maxOps
			before := uint16(h[i].before)
			if left>>k&1 == 0 || before&left&must != 0 || k != i && left>>i&1 != 0 {
				continue
			}
			rest := left &^ (1<<k | before<<maxOps)
			if m.ops[i].do == "put" { // operations that crashed earlier cannot be ordered after this put
				rest &^= before
			}
			if next, ok := apply(m.ops[i], n, value, h[i].result, h[i].status == ended); ok && try(next, rest) {
				return true
			}
		}
		return false
	}
	return try(start, begun)
}

// onTag applies an operation to tag n. It returns the tag's new value, which is 0 if the tag is
// absent, and reports whether the operation's result is consistent with the tag's value.
func (o op) onTag(n, value, result int8, known bool) (int8, bool) {
	did := !known || result == done
	switch {
	case o.do == "remove" && did && value == o.val:
		return 0, true
	case o.do == "removeUnused":
		return value, !did || value != o.val
	case o.tag != n:
	case o.do == "put" && did:
		return o.val, true
	case o.do == "put if" && did:
		return o.val, value == 1
	case o.do == "put if":
		return value, value != 1
	case o.do == "untag" && did:
		return 0, true // two concurrent deletions may both succeed
	case o.do == "untag":
		return value, value == 0
	case o.do == "get" && known:
		return value, value == result
	}
	return value, true
}

// onManifest is like onTag, for manifest n. The value of a manifest says whether the manifest
// exists.
func (o op) onManifest(n, value, result int8, known bool) (int8, bool) {
	did := !known || result == done
	switch {
	case o.val != n:
	case (o.do == "put" || o.do == "put if" || o.do == "undelete") && did:
		return 1, true
	case (o.do == "remove" || o.do == "removeUnused") && did:
		return 0, true
	case o.do == "remove":
		return value, value == 0
	case o.do == "undelete":
		return value, value == 1
	case o.do == "head" && known:
		return value, value == result
	}
	return value, true
}
