package kvtest

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// A History is what the users of some registries asked for and got. It
// is judged path by path: a path is a variable that is written (put, moved to,
// deleted) and read, and every operation must seem to have happened at one
// moment between its call and its answer. That is linearizability, which holds
// for all paths together if it holds for each; only a Move is two operations
// (the new path, then the old one), and so is the deletion of a tree one for
// each path in it.
//
// An operation that was not acknowledged may have happened, or happen at any
// later time, or never. One that is still running may happen several times: it
// starts over when another one was faster.
type History struct {
	clock int
	paths map[string][]*Access
}

// A value is the number of a content; 0: there is no file.
type Value = int

// Access is an operation on one path.
type Access struct {
	What    string // for people who read a violation
	Call    int    // the moment when it began
	Answer  int    // the moment when it ended
	Unknown bool   // not acknowledged

	Write    bool
	Values   []Value // that it may write, or may have read
	Not      bool    // it read anything but Values
	Replace  []Value // not nil: it writes only if it finds one of these
	Optional bool    // it may leave things as they are
}

// NewHistory returns an empty history.
func NewHistory() *History { return &History{paths: make(map[string][]*Access)} }

// Now returns the next moment.
func (h *History) Now() int { h.clock++; return h.clock }

// Add enters an access to a path.
func (h *History) Add(path string, a Access) {
	h.paths[path] = append(h.paths[path], &a)
}

// Linked reports whether a listing between two moments may show the path
// although no file is there: its name comes before its record and goes after.
func (h *History) Linked(path string, from, to int) bool {
	return slices.ContainsFunc(h.paths[path], func(a *Access) bool {
		return a.Write && a.Call <= to && (a.Answer >= from || a.Unknown)
	})
}

// state is one thing that may be true at one time.
type state struct {
	value   Value
	applied uint64 // of the open accesses
}

// Check returns why a history is impossible, or "".
func (h *History) Check() string {
	paths := make([]string, 0, len(h.paths))
	for p := range h.paths {
		paths = append(paths, p)
	}
	sort.Strings(paths)
	for _, p := range paths {
		if at := checkPath(h.paths[p]); at != nil {
			return fmt.Sprintf("%s: nothing explains %s\n%s", p, at, describe(h.paths[p]))
		}
	}
	return ""
}

// String describes the access in one line.
func (a *Access) String() string {
	answer := fmt.Sprint(a.Answer)
	if a.Unknown {
		answer += "?"
	}
	verb := "reads"
	if a.Write {
		verb = "writes"
	}
	if a.Not {
		verb += " other than"
	}
	return fmt.Sprintf("[%d, %s] %s: %s %v %v", a.Call, answer, a.What, verb, a.Values, a.Replace)
}

func describe(list []*Access) string {
	var b strings.Builder
	for _, a := range list {
		fmt.Fprintln(&b, " ", a)
	}
	return b.String()
}

// checkPath follows all the states that are possible, from event to event.
func checkPath(list []*Access) *Access {
	list = slices.Clone(list)
	sort.SliceStable(list, func(i, j int) bool { return list[i].Call < list[j].Call })
	var (
		states = map[state]bool{{}: true}
		open   []*Access // at most 64; the index is the bit
		once   uint64    // of them, those that were answered without acknowledgement
	)
	slot := func(a *Access) int {
		if i := slices.Index(open, nil); i >= 0 {
			open[i] = a
			return i
		}
		open = append(open, a)
		return len(open) - 1
	}
	for len(list) > 0 || len(open) > 0 {
		// The next event: a call, or the answer of an open access.
		next := -1
		for i, a := range open {
			if a != nil && once&(1<<i) == 0 && (next < 0 || a.Answer < open[next].Answer) {
				next = i
			}
		}
		if len(list) > 0 && (next < 0 || list[0].Call < open[next].Answer) {
			if i := slot(list[0]); i >= 64 {
				panic("too many open accesses of one path")
			}
			list = list[1:]
			continue
		}
		if next < 0 {
			return nil
		}
		a, bit := open[next], uint64(1)<<next
		spread(states, open, once)
		after := make(map[state]bool, len(states))
		for s := range states {
			if a.Unknown || s.applied&bit != 0 {
				after[state{s.value, s.applied &^ bit}] = true
			}
		}
		if len(after) == 0 {
			return a
		}
		states = after
		if a.Unknown {
			once |= bit
		} else {
			open[next] = nil
		}
	}
	return nil
}

// spread adds the states that open accesses can lead to.
func spread(states map[state]bool, open []*Access, once uint64) {
	queue := make([]state, 0, len(states))
	for s := range states {
		queue = append(queue, s)
	}
	for len(queue) > 0 {
		s := queue[len(queue)-1]
		queue = queue[:len(queue)-1]
		for i, a := range open {
			bit := uint64(1) << i
			if a == nil || once&bit != 0 && s.applied&bit != 0 {
				continue
			}
			for _, v := range a.results(s.value) {
				n := state{v, s.applied | bit}
				if !states[n] {
					states[n] = true
					queue = append(queue, n)
				}
			}
		}
	}
}

// results are the values after an access that finds v; none if it cannot have
// found that.
func (a *Access) results(v Value) []Value {
	switch {
	case !a.Write && slices.Contains(a.Values, v) == a.Not:
		return nil
	case !a.Write:
		return []Value{v}
	case a.Replace != nil && !slices.Contains(a.Replace, v):
		return []Value{v}
	case a.Optional:
		return append([]Value{v}, a.Values...)
	}
	return a.Values
}
