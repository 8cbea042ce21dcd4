package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

// barrierTimeout limits the read barrier with which a member checks that it participates in Raft.
// The member runs that barrier while it answers a request for its state. The timeout is shorter
// than callTimeout, so that the member can report a failed barrier before the request times out.
const barrierTimeout = 2 * time.Second

// Role is the part that a member plays in Raft.
type Role string

// The roles of members.
const (
	RoleLeader  Role = "leader"
	RoleVoter   Role = "voter"
	RoleLearner Role = "learner"
)

// State describes one member. Members send it to each other as JSON, and the command "cluster
// status" can print that JSON, so the JSON names must not change.
type State struct {
	ID    ID        `json:"id"`
	Name  string    `json:"name"`
	Role  Role      `json:"role,omitempty"`
	Leads bool      `json:"leads,omitempty"`
	Votes bool      `json:"votes,omitempty"`
	Time  time.Time `json:"time"` // the current time on the member's clock

	// Error says why the member does not take part in the cluster. The fields Failed, Diverged,
	// Outdated, Replaced, and Replaces classify the error. An error without any of them means that
	// the member is unreachable.
	Error    string `json:"error,omitempty"`
	Failed   bool   `json:"failed,omitempty"`   // the member runs, but its storage has failed
	Diverged bool   `json:"diverged,omitempty"` // the member's history contradicts the cluster's
	Outdated bool   `json:"outdated,omitempty"` // the member runs a release that is too old for data that it has received
	Replaced bool   `json:"replaced,omitempty"` // a machine with another data directory answers at the member's address
	Replaces ID     `json:"replaces,omitempty"` // the ID that a rejoining member gives up
	// Waits describes the machines that the member is waiting for before it can finish starting.
	Waits string `json:"waits,omitempty"`
	// Isolated and Behind both mean that the member runs, but has failed to complete a read
	// barrier. Behind is set if the member is in contact with a leader, and is still receiving or
	// applying the records. Otherwise Isolated is set.
	Isolated bool `json:"isolated,omitempty"`
	Behind   bool `json:"behind,omitempty"`
	// Unreachable lists the members to which this member cannot send Raft messages. CannotReach
	// lists, by name, those of them that are running voters. Each entry in CannotReach therefore
	// indicates a broken network link, rather than a member that is down.
	Unreachable []ID     `json:"unreachable,omitempty"`
	CannotReach []string `json:"cannotReach,omitempty"`
	// Conflicts are the members whose logs contradict this member's log. A leader with a quorum
	// decides which side has diverged; without such a leader, the conflict remains unresolved.
	Conflicts []ID `json:"conflicts,omitempty"`
	// QuorumRTT is the round-trip time to the nearest majority of the voters, in seconds; 0 if it
	// is unknown.
	QuorumRTT float64 `json:"quorumRTT,omitempty"`

	Term    uint64 `json:"term,omitempty"`
	Applied uint64 `json:"applied"` // index of the last applied log entry
	Lag     uint64 `json:"lag"`     // number of entries by which the member is behind the most advanced member

	// Complete means that the member is in sync: it participates in Raft, and it is known to have
	// all chunks (replicated.KV.InSync). The fields from Done to ComparedIndex are copied from
	// replicated.Progress.
	Complete       bool      `json:"complete"`
	Done           float64   `json:"done"`
	Left           float64   `json:"secondsLeft,omitempty"`
	MissingChunks  uint64    `json:"missingChunks,omitempty"`
	LostChunks     uint64    `json:"lostChunks,omitempty"`
	AwaitedCopies  uint64    `json:"awaitedCopies,omitempty"`
	Backfilled     uint64    `json:"backfilledBytes,omitempty"` // bytes of missing chunks fetched since the process started
	ChunksCompared time.Time `json:"chunksCompared,omitzero"`
	ComparedIndex  uint64    `json:"comparedIndex,omitempty"`
	// Comparison is the result of the member's latest comparison of its records with the other
	// members. RecordsCompared is the time of that comparison, or zero if the comparison covered no
	// other member.
	Comparison      *Comparison `json:"comparison,omitempty"`
	RecordsCompared time.Time   `json:"recordsCompared,omitzero"`
	// Missed lists the peers that lack a chunk without knowing it: this member has failed to send
	// them the chunk, and has not been able to notify them yet.
	Missed []ID `json:"missed,omitempty"`

	Full       bool   `json:"full,omitempty"`       // the member's disk has no space for writes
	DiskFree   int64  `json:"diskFree,omitempty"`   // free space on the member's disk, in bytes
	DiskSize   int64  `json:"diskSize,omitempty"`   // size of the member's disk in bytes; 0 if it is unknown
	ReadErrors uint64 `json:"readErrors,omitempty"` // read errors of the member's disk since the start of the process

	Leaving  bool `json:"leaving,omitempty"`  // the member's removal was requested
	Draining bool `json:"draining,omitempty"` // the member is about to be removed, and its health check fails
	Removed  bool `json:"removed,omitempty"`  // the member has been removed; set only in a status that this member collected itself

	// Clock says how far the member's clock is off, as in "2m0s behind the majority". It is empty
	// if the difference is within maxSkew.
	Clock    string            `json:"clock,omitempty"`
	Secrets  int               `json:"secrets,omitempty"`  // number of cluster secrets that the member has loaded
	Settings map[string]string `json:"settings,omitempty"` // digests of the parts of the configuration; see CompareSettings
	Loaded   map[string]string `json:"loaded,omitempty"`   // digests of the settings in effect; see SetLoaded
	Differs  []string          `json:"differs,omitempty"`  // names of the settings that differ from the majority's
	// UsersChanged is when the member's password file was last written. It is zero if unknown.
	UsersChanged time.Time `json:"usersChanged,omitzero"`

	raft configuration // the latest Raft configuration that the member has applied
}

// configuration is a Raft configuration. Its fields are those of the same name in consensus.Status.
type configuration struct {
	Voters   []uint64 `json:"voters,omitempty"`
	Outgoing []uint64 `json:"outgoing,omitempty"`
}

// stateResponse is the response at statePath. Took is the time that the member needed to determine
// its State. The caller subtracts Took from the duration of the call to get the network's
// round-trip time.
type stateResponse struct {
	State
	Raft configuration `json:"raft"`
	Took time.Duration `json:"took"`
}

// Compared returns the time of the member's last chunk comparison or of its last record comparison,
// whichever is earlier. It returns the zero time unless both have taken place.
func (s *State) Compared() time.Time {
	if s.RecordsCompared.Before(s.ChunksCompared) {
		return s.RecordsCompared
	}
	return s.ChunksCompared
}

// participates reports whether the member takes part in Raft.
func (s *State) participates() bool {
	return s.Error == "" && !s.Isolated && !s.Behind && s.Waits == ""
}

// diskFails reports whether the member's storage has failed, or its disk has had at least
// replicated.FailingDisk read errors.
func (s *State) diskFails() bool { return s.Failed || s.ReadErrors >= replicated.FailingDisk }

// isLost reports whether the member can never vote again under its current ID.
func (s *State) isLost() bool { return s.Diverged || s.Replaced || s.Replaces != 0 }

// isUnreachable reports whether the member did not answer the request for its state, or refused
// that request.
func (s *State) isUnreachable() bool { return s.Error != "" && !s.Failed && !s.Outdated && !s.isLost() }

func (s *State) hasOtherSecret() bool { return strings.Contains(s.Error, peers.ErrWrongSecret.Error()) }

// disagreesWith reports whether the member's records differ from those of the named member, and no
// majority could decide which of the two is right.
func (s *State) disagreesWith(name string) bool {
	return s.Comparison != nil && slices.Contains(s.Comparison.undecided(), name)
}

// isReliable reports whether the member could keep the cluster running while others fail. Such a
// member takes part in Raft, is in sync, has a working disk that is not full, and reaches all
// running voters.
func (s *State) isReliable() bool {
	return s.participates() && s.Complete && !s.Full && !s.diskFails() && len(s.CannotReach) == 0
}

// String describes the state in words.
func (s *State) String() string {
	if s.Removed {
		return "removed from the cluster"
	}
	parts := []string{s.condition()}
	add := func(applies bool, format string, args ...any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(len(s.CannotReach) > 0, "cannot reach %s", quoteAll(s.CannotReach))
	if s.Comparison != nil && !s.Diverged {
		add(len(s.Comparison.undecided()) > 0, "records differ from %s", quoteAll(s.Comparison.undecided()))
	}
	add(s.LostChunks > 0, "chunks without an intact copy: %d", s.LostChunks)
	add(s.ReadErrors > 0, "disk read errors: %d", s.ReadErrors)
	add(s.Clock != "", "refuses writes because its clock is %s", s.Clock)
	add(len(s.Differs) > 0, "configuration differs from the majority: %s", strings.Join(s.Differs, ", "))
	add(s.Secrets > 1, "knows two secrets")
	add(s.Leaving && !s.Draining, "leaving")
	add(s.Draining, "leaving within %v", drainTime)
	return strings.Join(parts, "; ")
}

func (s *State) condition() string {
	switch {
	case s.Diverged:
		return "diverged: " + strings.TrimPrefix(s.Error, consensus.ErrDiverged.Error()+": ")
	case s.Failed:
		return "storage failed: " + s.Error
	case s.Outdated:
		return "outdated: " + s.Error
	case s.isLost():
		return s.Error
	case strings.HasPrefix(s.Error, removedReason):
		return removedReason // Omit the error's advice, which is for the removed machine, not for the peer that refused it.
	case s.Error != "":
		return "unreachable: " + s.Error
	case s.Waits != "":
		return "waiting for " + s.Waits
	case s.Isolated && len(s.Conflicts) > 0:
		return "running, but its log contradicts that of another machine"
	case s.Isolated:
		return "running, but cannot reach a quorum"
	case s.Full:
		return "disk full"
	case s.Behind:
		return "catching up: receiving the records"
	case s.Complete:
		return "in sync"
	case s.AwaitedCopies > 0:
		return "waiting for intact copies from an unreachable machine"
	case s.Left > 0:
		return fmt.Sprintf("catching up: %.0f%% compared, about %v left", 100*s.Done, time.Duration(s.Left)*time.Second)
	}
	return fmt.Sprintf("catching up: %.0f%% compared", 100*s.Done)
}

// Self returns the state of this member without sending any request. It runs no read barrier, so
// State.Isolated and State.Behind are never set.
func (c *Cluster) Self() State {
	own := c.identity()
	s := State{ID: own.Member, Role: RoleLearner, Time: c.cfg.now(), Secrets: c.secrets.Len(), Replaces: own.Replaces}
	if settings := c.settings.Load(); settings != nil {
		s.Settings = *settings
	}
	if changed := c.usersChanged.Load(); changed != nil {
		s.UsersChanged = *changed
	}
	if loaded := c.loaded.Load(); loaded != nil {
		s.Loaded = *loaded
	}
	c.mu.Lock()
	if m := c.members.find(own.Member); m != nil {
		s.Name = displayName(m.Name)
		s.Leaving = m.Leaving
		s.Draining = m.Draining
	}
	s.Waits = c.waiting.current
	if c.clockSkew != 0 {
		s.Clock = describeSkew(c.clockSkew)
	}
	c.mu.Unlock()
	if isClosed(c.ready) {
		c.addRaftState(&s)
	}
	if s.Replaces != 0 {
		s.Error = "rejoining: it needs a quorum of the other machines to be accepted again"
		s.Failed = false
		s.Diverged = false
		s.Complete, s.Leads = false, false
	}
	return s
}

// addRaftState fills in the fields of s that come from the running replicated store.
func (c *Cluster) addRaftState(s *State) {
	status, progress := c.store.Member().Status(), c.store.Progress()
	s.Term = status.Term
	s.Applied = status.Applied
	s.Leads = status.IsLeader
	s.raft = configuration{status.Voters, status.Outgoing}
	s.Votes = slices.Contains(status.Voters, uint64(s.ID))
	s.Complete = progress.InSync
	s.Done = progress.Done
	s.Left = progress.Left.Round(time.Second).Seconds()
	s.MissingChunks = progress.Missing
	s.LostChunks = progress.Lost
	s.AwaitedCopies = progress.Awaited
	s.Backfilled = progress.Fetched
	s.ChunksCompared, s.ComparedIndex = progress.Compared, progress.ComparedIndex
	s.Comparison = c.LastComparison()
	if s.Comparison != nil && s.Comparison.coversAnother(len(status.Voters)+len(status.Learners)-1) {
		s.RecordsCompared = s.Comparison.Finished
	}
	s.ReadErrors, s.Full = c.store.ReadErrors(), len(c.store.Full()) > 0
	s.QuorumRTT = c.quorumRTT(status.Voters).Seconds()
	for _, id := range status.Conflicts {
		s.Conflicts = append(s.Conflicts, ID(id))
	}
	for _, id := range c.store.Missed() {
		s.Missed = append(s.Missed, ID(id))
	}
	for _, id := range slices.Concat(status.Voters, status.Learners) {
		if ID(id) != s.ID && c.network.Err(id) != nil {
			s.Unreachable = append(s.Unreachable, ID(id))
		}
	}
	if err := c.store.Failure(); err != nil {
		s.Error = strings.TrimPrefix(err.Error(), consensus.ErrStopped.Error()+": ")
		s.Complete = false
		s.Leads = false
		s.Diverged = errors.Is(err, consensus.ErrDiverged)
		s.Outdated = errors.Is(err, consensus.ErrUnknownFormat)
		s.Failed = !s.Diverged && !s.Outdated
		if errors.Is(err, consensus.ErrLostEntries) {
			s.Replaces = cmp.Or(s.Replaces, s.ID)
		}
		s.Full = s.Full || errors.Is(err, wire.ErrNoSpace)
	}
	s.setRole()
}

func (s *State) setRole() {
	switch {
	case s.Leads:
		s.Role = RoleLeader
	case s.Votes:
		s.Role = RoleVoter
	default:
		s.Role = RoleLearner
	}
}

// checkSelf returns the state of this member after a read barrier. The barrier succeeds only if
// messages pass to and from a leader that has a quorum, and if this member applies the log.
func (c *Cluster) checkSelf(ctx context.Context) State {
	isolated := true
	if isClosed(c.ready) && c.store.Member().Leaderless() < callTimeout {
		ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
		defer cancel()
		isolated = c.store.Member().ReadBarrier(ctx) != nil
	}
	s := c.Self()
	if isolated && s.Error == "" {
		s.Behind = c.hasLeaderContact()
		s.Isolated = !s.Behind
		s.Complete = false
		s.Leads = false
	}
	for _, disk := range c.node.Stores() {
		if disk.Group == c.cfg.Group && disk.Open {
			s.DiskFree, s.DiskSize = disk.FreeBytes, disk.DiskBytes
		}
	}
	return s
}

const (
	// leaderSilence is how long a member may go without a heartbeat and still count as being in
	// contact with its leader.
	leaderSilence = time.Second
	// firstContact is a grace period during which a new member counts as being in contact with a
	// leader, even if it has not heard from one yet. The leader needs this time to add the member
	// to Raft's configuration.
	firstContact = 10 * time.Second
)

// hasLeaderContact reports whether this member hears from a leader, and can send messages to it. If
// a read barrier times out despite that contact, the network is not the cause: the member is still
// catching up with the log or receiving a snapshot.
func (c *Cluster) hasLeaderContact() bool {
	if !isClosed(c.ready) {
		return false
	}
	m := c.store.Member()
	status := m.Status()
	if status.Term == 0 {
		return m.Leaderless() < firstContact
	}
	return status.Leader != 0 && !status.IsLeader && m.Leaderless() < leaderSilence && c.network.Err(status.Leader) == nil
}

// survey asks all members for their state concurrently.
func (c *Cluster) survey(ctx context.Context, ms *membership) map[ID]*State {
	states := make(map[ID]*State, len(ms.Members))
	var calls sync.WaitGroup
	for _, m := range ms.Members {
		s := new(State)
		states[m.ID] = s
		calls.Go(func() {
			*s = c.stateOf(ctx, m.ID)
			s.ID = m.ID
			s.Name = displayName(m.Name)
			s.Leaving = m.Leaving
			s.Draining = m.Draining
		})
	}
	calls.Wait()
	return states
}

// stateOf asks a member for its state. If the request fails, State.Error says why.
func (c *Cluster) stateOf(ctx context.Context, id ID) State {
	if own := c.identity(); id == own.Member || id == own.Replaces {
		return c.checkSelf(ctx)
	}
	c.mu.Lock()
	address := c.addressOf(id)
	c.mu.Unlock()
	var r stateResponse
	began := time.Now()
	err := c.call(ctx, address, statePath, nil, &r)
	switch {
	case err != nil:
		return State{Error: reason(err)}
	case r.ID != id && r.Replaces != id:
		c.reconnect()
		// The wrong member has answered, which usually means that the data directory at this
		// address was replaced. The exception is an answer from a known member that is listed under
		// another address, because the two members may merely have swapped addresses.
		if ms := c.membership(); ms.find(r.ID) != nil && ms.find(r.ID).Name != address {
			return State{Error: "another member answers at its address"}
		}
		return State{Error: "replaced: a machine with another data directory answers at its address", Replaced: true}
	}
	r.raft = r.Raft
	c.recordLatency(id, time.Since(began)-r.Took)
	c.witness(id, r.Applied)
	return r.State
}

// reconnectInterval limits how often a member closes its idle connections, because reopening each
// connection costs a TLS handshake.
const reconnectInterval = 10 * time.Second

// reconnect closes the idle connections to other members, at most once per reconnectInterval. It is
// called when the wrong machine has answered at a member's address. The next request then resolves
// the host name again, and may reach the right machine.
func (c *Cluster) reconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.reconnected) >= reconnectInterval {
		c.reconnected = time.Now()
		c.client.Close()
	}
}
