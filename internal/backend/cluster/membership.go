package cluster

import (
	"encoding/json"
	"net"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
)

// roster says who belongs to a cluster. It is a record of the cluster.
type roster struct {
	Version uint64 `json:"version"` // grows with each change
	// Formed means that all machines of the first list have joined.
	Formed  bool     `json:"formed,omitempty"`
	Members []member `json:"members"`
	Removed []ID     `json:"removed,omitempty"` // the last ones, which must not return
}

type member struct {
	ID      ID     `json:"id"`
	Name    string `json:"name"` // host:port on which it answers other members
	Leaving bool   `json:"leaving,omitempty"`
}

// maxRemoved bounds the members that are remembered after they have left.
const maxRemoved = 1000

func parseRoster(b []byte) (r roster, err error) {
	if len(b) > 0 {
		err = json.Unmarshal(b, &r)
	}
	return r, err
}

func (r *roster) find(id ID) *member {
	for i := range r.Members {
		if r.Members[i].ID == id {
			return &r.Members[i]
		}
	}
	return nil
}

// named returns the member with a name that stays.
func (r *roster) named(name string) *member {
	for i := range r.Members {
		if r.Members[i].Name == name && !r.Members[i].Leaving {
			return &r.Members[i]
		}
	}
	return nil
}

// called returns the member with a host name, which may be short, such as one for one.example.org. It returns nil if
// there is none or more than one. Members that leave do not count.
func (r *roster) called(name string) (found *member) {
	for i := range r.Members {
		if host, _, _ := net.SplitHostPort(r.Members[i].Name); r.Members[i].Leaving || host != name && !strings.HasPrefix(host, name+".") {
			continue
		}
		if found != nil {
			return nil
		}
		found = &r.Members[i]
	}
	return found
}

func (r *roster) remove(id ID) {
	r.Members = slices.DeleteFunc(r.Members, func(m member) bool { return m.ID == id })
	if !slices.Contains(r.Removed, id) {
		r.Removed = append(r.Removed, id)
	}
	if n := len(r.Removed); n > maxRemoved {
		r.Removed = slices.Delete(r.Removed, 0, n-maxRemoved)
	}
}

// staying counts the members that do not leave.
func (r *roster) staying() (n int) {
	for _, m := range r.Members {
		if !m.Leaving {
			n++
		}
	}
	return n
}

// votersOf returns how many of n machines have a vote: an even number of votes would survive no more
// failures than one fewer.
func votersOf(n int) int { return n - (1 - n%2) }

// step is a change of who votes, or of the roster. Only one field is set.
type step struct {
	add, promote, demote, remove ID
	forget                       ID // in the roster: it has left
}

// nextStep returns the next step from who takes part towards the roster. complete says whether a machine has
// all records and content.
func nextStep(r *roster, self ID, s *consensus.Status, complete func(ID) bool) step {
	isIn := func(list []uint64, id ID) bool { return slices.Contains(list, uint64(id)) }
	votes, allComplete := 0, true
	for _, m := range r.Members {
		switch {
		case !m.Leaving && !isIn(s.Voters, m.ID) && !isIn(s.Learners, m.ID):
			return step{add: m.ID}
		case m.Leaving && !isIn(s.Voters, m.ID) && !isIn(s.Learners, m.ID):
			return step{forget: m.ID}
		}
		if !m.Leaving && isIn(s.Voters, m.ID) {
			votes++
		}
		allComplete = allComplete && (m.Leaving || complete(m.ID))
	}
	want := votersOf(r.staying())
	next := ID(0) // it can get a vote
	for _, m := range r.Members {
		if votes < want && !m.Leaving && isIn(s.Learners, m.ID) && complete(m.ID) {
			next = m.ID
		}
	}
	if votes > 0 && allComplete && (votes >= want || next != 0) {
		// First the one that leaves: it may be lost, and then its vote counts against the others.
		for _, id := range slices.Concat(s.Voters, s.Learners) {
			if m := r.find(ID(id)); (m == nil || m.Leaving) && ID(id) != self {
				return step{remove: ID(id)}
			}
		}
	}
	if next != 0 {
		return step{promote: next}
	}
	if votes > want && want > 0 && allComplete {
		for _, id := range s.Voters {
			if ID(id) != self {
				return step{demote: ID(id)}
			}
		}
	}
	return step{}
}
