//go:build full

package model

import (
	"fmt"
	"slices"
)

// This file checks the invariants of the scenarios with an index. They concern several records at
// once: a refused request changes nothing, and the other requests are serializable.

// outcome is the state of the repository as clients see it.
type outcome struct {
	tags   [tags + 1]int8
	exists [other + 1]bool
}

func (w *world) outcome() (s outcome) {
	for n := int8(1); n <= tags; n++ {
		if t := w.newest(tag(n)); t.state == alive {
			s.tags[n] = t.val
		}
	}
	for n := int8(1); n <= manifests; n++ {
		s.exists[n] = w.newest(manifest(n)).isVisible()
	}
	s.exists[other] = true
	return s
}

func (s outcome) danglingReference() string {
	if s.exists[index] && !s.exists[platform] {
		return "the index lacks its platform"
	}
	for n, d := range s.tags {
		if d != 0 && !s.exists[d] {
			return fmt.Sprintf("t%d points to m%d, which is deleted", n, d)
		}
	}
	return ""
}

// wrongOutcome is model.wrong for a scenario with an index. Beside an earlier version or a purge,
// which ignore pins, it demands only that no reference dangles after all requests have ended.
func (m *model) wrongOutcome(w *world) string {
	var left uint8
	hasEnded := true
	for i, o := range m.ops {
		switch h := w.ops[i]; {
		case h.status < ended:
			hasEnded = hasEnded && h.status == waiting && w.clients[o.by].knows == dead
		case h.status == died, h.result == done, h.result == stored:
			left |= 1 << i
		}
	}
	ignoresPins := m.withoutPins != 0 || slices.ContainsFunc(m.ops, func(o op) bool { return o.do == "force" })
	if ignoresPins && !hasEnded {
		return ""
	}
	now := w.outcome()
	if wrong := now.danglingReference(); wrong != "" {
		return wrong
	}
	if !hasEnded || ignoresPins || m.leadsTo(now, &w.ops, m.first.outcome(), left, [maxOps]int8{}) {
		return ""
	}
	return fmt.Sprintf("no order explains %+v", now)
}

// leadsTo searches for an order of the operations in the bit set left that respects real time, and
// leads from the state s to the goal. taken counts the steps that each operation has taken.
func (m *model) leadsTo(goal outcome, h *history, s outcome, left uint8, taken [maxOps]int8) bool {
	var mustEnd uint8
	for i := range m.ops {
		if h[i].status == ended {
			mustEnd |= 1 << i & left
		}
	}
	if mustEnd == 0 && s == goal {
		return true
	}
	for i, o := range m.ops {
		if left>>i&1 == 0 || h[i].before&mustEnd != 0 {
			continue
		}
		then := taken
		then[i]++
		for _, e := range o.effects(s, taken[i], h[i].result, h[i].status == died) {
			rest := left
			if e.isLast {
				rest &^= 1 << i
			}
			if m.leadsTo(goal, h, e.outcome, rest, then) {
				return true
			}
		}
	}
	return false
}

type effect struct {
	outcome
	isLast bool
}

// effects returns the possible results of an operation's next step. A push stores its manifest,
// and then sets its tag. A deletion is one step, unless it crashes.
func (o op) effects(s outcome, taken, result int8, hasCrashed bool) (all []effect) {
	switch {
	case o.deletes():
		return o.deletionEffects(s, hasCrashed)
	case o.do == "push other":
		s.tags[o.tag] = other
		return []effect{{s, true}}
	case taken == 0:
		if o.val == index && !s.exists[platform] {
			return nil
		}
		s.exists[o.val] = true
		return []effect{{s, o.tag == 0 || result == stored}}
	case !s.exists[o.val], o.do == "push if" && s.tags[o.tag] != other:
		return nil
	}
	s.tags[o.tag] = o.val
	return []effect{{s, true}}
}

func (o op) deletionEffects(s outcome, hasCrashed bool) (all []effect) {
	if o.val == platform && s.exists[index] {
		return nil
	}
	after := s
	after.exists[o.val] = false
	for n, d := range s.tags {
		if d != o.val {
			continue
		}
		if o.do == "collect" {
			return nil
		}
		after.tags[n] = 0
		if hasCrashed {
			partial := s
			partial.tags[n] = 0
			all = append(all, effect{partial, false})
		}
	}
	return append(all, effect{after, true})
}
