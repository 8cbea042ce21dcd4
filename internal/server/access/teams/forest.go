package teams

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// forest holds entries as trees, and tracks which teams have changed since its last snapshot. A new
// snapshot shares the other teams with that one.
type forest struct {
	entries  map[string]entry    // by ID
	children map[string][]string // the IDs of the entries, by entry.parentKey
	changed  map[string]bool     // by the team's name
	last     *Snapshot
}

func newForest() *forest {
	empty := newSnapshot(make(map[string]*Team), make(map[string]*policy.Team))
	return &forest{entries: make(map[string]entry), children: make(map[string][]string), changed: make(map[string]bool), last: empty}
}

// rootsKey returns the parent key that the roots of a team's trees share. No ID looks like it.
func rootsKey(team string) string { return "/" + team }

func (e *entry) parentKey() string { return cmp.Or(e.Parent, rootsKey(path.Base(e.Namespace))) }

// add adds an entry, whose parent may follow later.
func (f *forest) add(e entry) {
	f.remove(e.ID)
	f.entries[e.ID] = e
	f.children[e.parentKey()] = append(f.children[e.parentKey()], e.ID)
	f.markChanged(e)
}

// remove removes an entry, if there is one. Its descendants then belong to no team.
func (f *forest) remove(id string) {
	e, ok := f.entries[id]
	if !ok {
		return
	}
	f.markChanged(e)
	delete(f.entries, id)
	key := e.parentKey()
	f.children[key] = slices.DeleteFunc(f.children[key], func(sibling string) bool { return sibling == id })
	if len(f.children[key]) == 0 {
		delete(f.children, key)
	}
}

// markChanged marks the team of an entry, if it has one.
func (f *forest) markChanged(e entry) {
	for range len(f.entries) { // The parents in a modified backup could form a cycle.
		if e.Parent == "" {
			f.changed[path.Base(e.Namespace)] = true
			return
		}
		parent, ok := f.entries[e.Parent]
		if !ok {
			return
		}
		e = parent
	}
}

// childrenOf returns the entries with a parent key, oldest first.
func (f *forest) childrenOf(key string) (children []entry) {
	for _, id := range f.children[key] {
		children = append(children, f.entries[id])
	}
	slices.SortFunc(children, func(a, b entry) int { return cmp.Or(a.Created.Compare(b.Created), strings.Compare(a.ID, b.ID)) })
	return children
}

// snapshot returns the teams that the entries form.
func (f *forest) snapshot() *Snapshot {
	for name, t := range f.last.byName {
		if t.hasForeignRobot {
			f.changed[name] = true
		}
	}
	s := newSnapshot(maps.Clone(f.last.byName), maps.Clone(f.last.policies))
	for name := range f.changed {
		delete(s.byName, name)
		delete(s.policies, name)
		for _, root := range f.childrenOf(rootsKey(name)) {
			tree := []entry{root}
			for i := 0; i < len(tree); i++ {
				tree = append(tree, f.childrenOf(tree[i].ID)...)
			}
			s.addTeam(tree)
		}
	}
	for name := range f.changed {
		if t := s.Find(name); t != nil {
			// A robot's removal from its own team also ends its memberships in the others.
			maps.DeleteFunc(t.Members, func(member string, _ policy.Member) bool {
				return s.Robot(member).Robot != t.bindings[member].Robot
			})
		}
	}
	clear(f.changed)
	f.last = s
	return s
}
