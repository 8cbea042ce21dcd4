package teams

import (
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Team is the state of a team at the time when it was read. It must not be changed.
type Team struct {
	*policy.Team

	entries  []entry            // parents precede their children
	bindings map[string]binding // by the member's name
	// rivals are the trees of concurrent creations with the same name, of which the oldest counts.
	rivals []entry
	// hasForeignRobot means that a change of another team can change the members.
	hasForeignRobot bool
}

// ID distinguishes the team from others that have had its name.
func (t *Team) ID() string { return t.entries[0].ID }

// Created returns when the team was created.
func (t *Team) Created() time.Time { return t.entries[0].Created }

// ChangedSince reports whether the team, a member, or a promotion is newer than a time.
func (t *Team) ChangedSince(since time.Time) bool {
	return slices.ContainsFunc(t.entries, func(e entry) bool { return e.Created.After(since) })
}

func (t *Team) entriesOf(member string) (entries []entry) {
	for _, e := range t.entries[1:] {
		if e.Member == member {
			entries = append(entries, e)
		}
	}
	return entries
}

// Snapshot holds the teams as of the time at which they were read, including suspended ones. It
// implements policy.TeamSource. The zero value has no teams.
type Snapshot struct {
	byName   map[string]*Team
	policies map[string]*policy.Team
	saved    func() ([][]byte, error)
	byMember func() map[string][]*policy.Team
}

func newSnapshot(byName map[string]*Team, policies map[string]*policy.Team) *Snapshot {
	s := &Snapshot{byName: byName, policies: policies}
	s.saved = sync.OnceValues(s.encode)
	s.byMember = sync.OnceValue(s.indexMembers)
	return s
}

// snapshotOf returns the teams that the entries form.
func snapshotOf(entries []entry) *Snapshot {
	f := newForest()
	for _, e := range entries {
		f.add(e)
	}
	return f.snapshot()
}

func (s *Snapshot) addTeam(tree []entry) {
	namespace := tree[0].Namespace
	name := path.Base(namespace)
	if older := s.byName[name]; older != nil {
		older.rivals = append(older.rivals, tree...)
		return
	}
	t := &Team{entries: tree, bindings: make(map[string]binding)}
	t.Team = &policy.Team{Name: name, Namespace: namespace, Members: make(map[string]policy.Member)}
	for _, e := range tree[1:] {
		if e.Role.Exceeds(t.Members[e.Member].Role) {
			t.Members[e.Member] = policy.Member{Role: e.Role, Account: e.Account}
			t.bindings[e.Member] = e.binding
		}
		if _, owner, isRobot := policy.ParseTeamRobot(e.Member); isRobot && owner != name {
			t.hasForeignRobot = true
		}
	}
	s.byName[name] = t
	s.policies[name] = t.Team
}

// Find returns the team with a name, or nil.
func (s *Snapshot) Find(name string) *Team { return s.byName[name] }

// All returns the teams, sorted by name.
func (s *Snapshot) All() (all []*Team) {
	for _, name := range slices.Sorted(maps.Keys(s.byName)) {
		all = append(all, s.byName[name])
	}
	return all
}

// Naming returns only the teams that have a member with a name. For a user without the groups of an
// issuer, these are all teams in which the user can have a role.
func (s *Snapshot) Naming(member string) policy.TeamSource {
	subset := &Snapshot{policies: make(map[string]*policy.Team)}
	if len(s.byName) == 0 {
		return subset
	}
	for _, t := range s.byMember()[member] {
		subset.policies[t.Name] = t
	}
	return subset
}

func (s *Snapshot) indexMembers() map[string][]*policy.Team {
	index := make(map[string][]*policy.Team)
	for _, t := range s.policies {
		for name := range t.Members {
			index[name] = append(index[name], t)
		}
	}
	return index
}

// Robot returns the ID of the team's robot with a user name, or the zero value if there is none.
func (s *Snapshot) Robot(name string) RobotID {
	_, team, _ := policy.ParseTeamRobot(name)
	t := s.Find(team)
	if t == nil || t.bindings[name].Robot == "" {
		return RobotID{}
	}
	return RobotID{t.ID(), t.bindings[name].Robot}
}

// Teams implements policy.TeamSource.
func (s *Snapshot) Teams() map[string]*policy.Team { return s.policies }

// Err implements policy.TeamSource.
func (*Snapshot) Err() error { return nil }
