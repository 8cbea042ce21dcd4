package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

// Status is what a machine knows of its cluster.
type Status struct {
	Cluster  ID      `json:"cluster"`
	Formed   bool    `json:"formed"`
	Machines []State `json:"machines"`
	// Removed means that this machine does not belong to the cluster any more.
	Removed bool `json:"removed,omitempty"`
	// MayFail is how many more machines may fail before the cluster stops; negative: it has stopped.
	// It does not count machines that are full, are still copying, or have a failing disk.
	MayFail int `json:"mayFail"`
}

// Status asks all machines for their state.
func (c *Cluster) Status(ctx context.Context) Status {
	r := c.known()
	s := Status{Cluster: c.hello.Load().Cluster, Formed: r.Formed, Machines: make([]State, len(r.Members))}
	if len(r.Members) == 0 {
		s.Machines = []State{c.Self()}
		return s
	}
	var all sync.WaitGroup
	for i, m := range r.Members {
		all.Go(func() {
			st, err := c.stateOf(ctx, m)
			if err != nil {
				st = State{ID: m.ID, Error: reason(err)}
			}
			st.Name, st.Leaving = shown(m.Name), m.Leaving
			s.Machines[i] = st
		})
	}
	all.Wait()
	s.count(c.store.Member().Status().Voters)
	compareSettings(s.Machines)
	slices.SortFunc(s.Machines, func(a, b State) int { return strings.Compare(a.Name, b.Name) })
	return s
}

// count finds out from the states of the machines how many may fail.
func (s *Status) count(voters []uint64) {
	var missed []ID
	for _, m := range s.Machines {
		missed = append(missed, m.Missed...)
	}
	alive, sound := 0, 0
	for i := range s.Machines {
		m := &s.Machines[i]
		m.Votes = slices.Contains(voters, uint64(m.ID))
		if m.Complete && slices.Contains(missed, m.ID) { // it is about to hear of it
			m.Complete, m.Done = false, 0
		}
		if m.Votes && m.Error == "" {
			alive++
			if m.Complete && !m.Full && !m.diskFails() {
				sound++
			}
		}
		s.Removed = s.Removed || m.Error == errRemoved.Error()
	}
	majority := len(voters)/2 + 1
	s.MayFail = min(alive-majority, max(sound-majority, 0))
}

// String says what the machine does.
func (m *State) String() string {
	state := "complete"
	switch {
	case m.Failed:
		state = "its storage has failed: " + m.Error
	case m.Error != "":
		state = "away: " + m.Error
	case m.Waits != "":
		state = "waits for " + m.Waits
	case m.Full:
		state = "its disk is full"
	case !m.Complete:
		state = fmt.Sprintf("is copying: %.0f %% compared", 100*m.Done)
		if m.Left > 0 {
			state += fmt.Sprintf(", about %v left", time.Duration(m.Left)*time.Second)
		}
	case m.Leads:
		state = "complete, leads"
	}
	if m.ReadErrors > 0 {
		state += fmt.Sprintf("; read errors of its disk: %d", m.ReadErrors)
	}
	if m.Clock != "" {
		state += "; takes no changes, since its clock is " + m.Clock
	}
	if len(m.Differs) > 0 {
		state += "; has " + describeDifference(m.Differs)
	}
	if m.Secrets > 1 {
		state += "; knows two secrets"
	}
	if m.Leaving {
		state += "; leaves once the others are complete, and load balancers have had 30s to notice"
	}
	return state
}

// Advice says in a line which machines may fail, and what to do next.
func (s *Status) Advice() string {
	var away, failed, full, copying, copies []string
	for _, m := range s.Machines {
		switch {
		case m.Leaving:
		case m.Full:
			full = append(full, m.Name)
		case m.diskFails():
			failed = append(failed, m.Name)
		case m.Error != "":
			away = append(away, m.Name)
		case !m.Complete:
			copying = append(copying, m.Name)
		case !m.Votes:
			copies = append(copies, m.Name)
		}
	}
	if s.Removed {
		return "This machine was removed from the cluster: switch it off, or start it with an empty data directory to join as a new one."
	}
	if !s.Formed {
		return "The cluster takes no requests before all machines of the list have joined: start the others with the same command."
	}
	if s.MayFail < 0 && (len(away) > 0 || len(failed)+len(full) == 0) {
		return fmt.Sprintf("Too few machines answer, so nothing can be pushed or pulled here: start %s, or check the network to them. If they are lost for good, see elliptics-registry cluster recover --help.", cmp.Or(list(away), "the others"))
	}
	may := fmt.Sprintf("Any %d machines may fail.", s.MayFail)
	switch {
	case s.MayFail < 0:
		may = "Nothing can be pushed or pulled."
	case s.MayFail == 1:
		may = "Any one machine may fail."
	case s.MayFail == 0 && len(copies) > 0 && len(away)+len(failed) == 0:
		may = fmt.Sprintf("Only the copy on %s may fail. With three machines, any one may.", list(copies))
	case s.MayFail == 0:
		may = "None may fail now."
	}
	switch {
	case len(away) > 0:
		return fmt.Sprintf("%s Start %s again. If it is lost, run the same command on an empty machine with its name, or remove it: elliptics-registry cluster remove %s.", may, list(away), away[0])
	case len(failed) > 0:
		return fmt.Sprintf("%s Repair the disk of %s, then restart the registry there.", may, list(failed))
	case len(full) > 0 && s.MayFail < 0: // deletions need a majority
		return fmt.Sprintf("%s Make room on %s: enlarge the disk, or remove other files from it.", may, list(full))
	case len(full) > 0:
		return fmt.Sprintf("%s Make room on %s: enlarge the disk, or delete images and run garbage-collect --now.", may, list(full))
	case len(copying) > 0 && s.MayFail == 0:
		have := "has"
		if len(copying) > 1 {
			have = "have"
		}
		return fmt.Sprintf("%s Wait until %s %s copied everything.", may, list(copying), have)
	case len(s.Machines) == 1:
		return "None may fail: there is one machine. Run the same command on others, and they join."
	}
	return may
}

// shown is a name as people give it: without the default port.
func shown(name string) string {
	if host, port, err := net.SplitHostPort(name); err == nil && port == DefaultPort {
		return host
	}
	return name
}

// list returns "one, two and three".
func list(names []string) string {
	var b strings.Builder
	for i, name := range names {
		switch {
		case i > 0 && i == len(names)-1:
			b.WriteString(" and ")
		case i > 0:
			b.WriteString(", ")
		}
		b.WriteString(shown(name))
	}
	return b.String()
}

// reason returns why a machine could not be asked, without its name.
func reason(err error) string {
	var refused *peers.ResponseError
	var network *net.OpError
	var call *os.SyscallError
	switch {
	case errors.As(err, &refused):
		return refused.Reason
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &network) && network.Timeout():
		return "does not answer"
	case errors.As(err, &call) && network != nil && network.Addr != nil:
		return fmt.Sprintf("%s: %v", network.Addr, call.Err)
	case network != nil:
		return network.Err.Error()
	}
	if inner := errors.Unwrap(err); inner != nil {
		return inner.Error()
	}
	return err.Error()
}
