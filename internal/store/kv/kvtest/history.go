package kvtest

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// History records the operations of clients and checks them for linearizability: every operation
// must appear to take effect at one instant between its call and its response. Each path is a
// separate register, and is checked on its own. Moving a file therefore counts as two operations
// (on the new path, then on the old one), and deleting a tree counts as one operation per path.
//
// An unacknowledged operation may take effect at any later time, or never. An operation that is
// still running may take effect several times, because it retries after a conflict with a
// concurrent writer.
type History struct {
	clock int
	paths map[string][]*Access
}

// Value identifies the content of a file. 0 means that the file does not exist.
type Value = int

// Access is an operation on one path.
type Access struct {
	What    string // a description for violation reports
	Call    int    // the logical time of the call
	Answer  int    // the logical time of the response
	Unknown bool   // the operation was not acknowledged

	Write    bool
	Values   []Value // for a write, the values that it may store; for a read, the values that it may have seen
	Not      bool    // if set, the read has seen some value that is not in Values
	Replace  []Value // if not nil, the operation writes only if it finds one of these values
	Optional bool    // if set, it is also valid for the write to have no effect
}

// NewHistory returns an empty history.
func NewHistory() *History { return &History{paths: make(map[string][]*Access)} }

// Now advances the logical clock and returns its time.
func (h *History) Now() int { h.clock++; return h.clock }

// Add records an access to a path.
func (h *History) Add(path string, a Access) {
	h.paths[path] = append(h.paths[path], &a)
}

// Linked reports whether a directory listing may show the path even though the file does not exist.
// The listing was taken between the logical times "from" and "to".
//
// A name is added to its directory before the file is written, and is removed after the file is
// deleted. A listing can therefore show a missing file while a write or a deletion is running, or
// after one has failed.
func (h *History) Linked(path string, from, to int) bool {
	return slices.ContainsFunc(h.paths[path], func(a *Access) bool {
		return a.Write && a.Call <= to && (a.Answer >= from || a.Unknown)
	})
}

// state is one possible state of a path during the check.
type state struct {
	value Value
	// credit has one bit for each pending access. What a set bit means depends on the access:
	//
	//   - An access that is still running has taken effect, so it may be acknowledged.
	//   - An access that has ended without an acknowledgment may still take effect once more.
	//
	// Either way, a set bit permits something and forbids nothing. stateSet relies on that.
	credit uint64
}

// stateSet holds the possible states of a path. It maps each value to the bit sets (state.credit)
// that are possible with that value.
//
// It omits a bit set that is a subset of another one for the same value, because the larger set
// permits everything that the smaller set does. Without this pruning, each unacknowledged write
// would double the number of states.
type stateSet map[Value][]uint64

// add adds a state, and reports whether the set has changed.
func (set stateSet) add(s state) bool {
	credits := set[s.value]
	if slices.ContainsFunc(credits, func(c uint64) bool { return s.credit&^c == 0 }) {
		return false
	}
	credits = slices.DeleteFunc(credits, func(c uint64) bool { return c&^s.credit == 0 })
	set[s.value] = append(credits, s.credit)
	return true
}

func (set stateSet) all() (list []state) {
	for v, credits := range set {
		for _, c := range credits {
			list = append(list, state{v, c})
		}
	}
	return list
}

// Check describes why the history is not linearizable, or returns "" if it is.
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

// checkPath checks the accesses to one path for linearizability. It processes their calls and
// responses in time order, and tracks every state that the path may be in. It returns the first
// access that is inconsistent with every possible state, or nil if there is none.
func checkPath(list []*Access) *Access {
	list = slices.Clone(list)
	sort.SliceStable(list, func(i, j int) bool { return list[i].Call < list[j].Call })
	var (
		states = stateSet{0: {0}}
		open   []*Access // the pending accesses; at most 64, because each index is a bit in a uint64
		once   uint64    // bit set of the pending accesses that ended without an acknowledgment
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
		// Find the next event, which is either a call or the response to a pending access.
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
		after := make(stateSet)
		for _, s := range states.all() {
			switch {
			case a.Unknown:
				after.add(state{s.value, s.credit | bit})
			case s.credit&bit != 0:
				after.add(state{s.value, s.credit &^ bit})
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

// spread adds to "states" every state that results if some of the pending accesses ("open") take
// effect, in any order. Bit i of "once" is set if open[i] has ended without an acknowledgment. Such
// an access can take effect only one more time, which uses up its bit in state.credit.
func spread(states stateSet, open []*Access, once uint64) {
	for queue := states.all(); len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		for i, a := range open {
			bit := uint64(1) << i
			if a == nil || once&bit != 0 && s.credit&bit == 0 {
				continue
			}
			credit := s.credit | bit
			if once&bit != 0 {
				credit &^= bit
			}
			for _, v := range a.results(s.value) {
				if n := (state{v, credit}); states.add(n) {
					queue = append(queue, n)
				}
			}
		}
	}
}

// results returns the values that the path can have after the access, if the path had the value v
// before. It returns no values if the access cannot have seen v.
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
