package cluster

import (
	"cmp"
	"slices"
	"time"
)

// The functions in this file are pure, so that a test can check them for every small cluster.

// candidate is what the leader knows about a member when it plans a change.
type candidate struct {
	id      ID
	voter   bool
	leader  bool
	leaving bool
	// running means that the member takes part in Raft; see State.participates.
	running bool
	// usable means that the member is running and can store chunks. A learner is usable only after
	// it has finished its first backfill of chunks.
	usable bool
	// failed means that the member has been unusable for at least takeoverAfter.
	failed bool
	// quorumRTT is the member's round-trip time to the nearest majority of the voters, or 0 if that
	// is unknown.
	quorumRTT time.Duration
}

// plan is the next change of Raft's configuration.
type plan struct {
	voters []ID // sorted; equal to the current voters if they do not change
	// remove lists the leaving learners that can be removed now. It is empty as long as the voters
	// still have to change.
	remove []ID
}

// voterCount returns how many of n members are voters. The result is odd, because an even number of
// voters tolerates no more failures than the next lower odd number. If n is even, one member stays
// a learner.
func voterCount(n int) int { return max(0, n-(1-n%2)) }

// planChange returns the next Raft configuration on the way to the desired membership.
//
// The final set of voters may not be possible yet, for example because a new member is still
// fetching chunks. planChange then changes the voters only if the cluster tolerates more failures
// afterwards.
//
// A leaving member that is still running is not removed until all remaining members are usable.
func planChange(members []candidate) plan {
	current, pool := make([]candidate, 0, 8), make([]candidate, 0, 8)
	staying := 0
	allUsable := true
	anyLeavingRuns := false
	for _, m := range members {
		if m.voter {
			current = append(current, m)
		}
		if m.leaving {
			anyLeavingRuns = anyLeavingRuns || m.running
			continue
		}
		staying++
		allUsable = allUsable && m.usable
		if m.voter || m.usable {
			pool = append(pool, m)
		}
	}
	slices.SortStableFunc(pool, func(a, b candidate) int { return cmp.Compare(a.rank(), b.rank()) })
	next := pool[:voterCount(len(pool))]
	final := len(next) == voterCount(staying) && (allUsable || !anyLeavingRuns)
	usable := count(next, func(m candidate) bool { return m.usable })
	if usable <= len(next)/2 || !final && tolerance(next) <= tolerance(current) {
		next = current
	}
	p := plan{voters: idsOf(next)}
	if slices.Equal(p.voters, idsOf(current)) {
		for _, m := range members {
			if m.leaving && !m.voter && (allUsable || !m.running) {
				p.remove = append(p.remove, m.id)
			}
		}
	}
	return p
}

// rank orders the candidates for becoming voters; a lower rank is better. A voter that has been
// unusable only for a short time ranks before a usable learner, so that a short outage does not
// change the voters.
func (m candidate) rank() int {
	switch {
	case m.leader && m.usable:
		return 0
	case m.voter && m.usable:
		return 1
	case m.voter && !m.failed:
		return 2
	case m.usable:
		return 3
	}
	return 4
}

// tolerance returns how many more of the voters can fail before the quorum is lost.
func tolerance(voters []candidate) int {
	return count(voters, func(m candidate) bool { return m.running }) - (len(voters)/2 + 1)
}

// minLatencyGain is the least reduction of the commit latency that justifies a leadership transfer.
const minLatencyGain = 10 * time.Millisecond

// betterLeader returns the voter to which the leader should transfer the leadership, or 0 if there
// is none. A transfer is due if the leader is leaving, or if another voter reaches a majority much
// faster. A leaving voter is never chosen. So if all voters are leaving, the leader stays in office
// until it has promoted their replacements.
func betterLeader(members []candidate) ID {
	var leader, best candidate
	for _, m := range members {
		switch {
		case m.leader:
			leader = m
		case m.voter && m.usable && !m.leaving && (best.id == 0 || m.quorumRTT > 0 && (best.quorumRTT == 0 || m.quorumRTT < best.quorumRTT)):
			best = m
		}
	}
	if leader.leaving || best.quorumRTT > 0 && leader.quorumRTT > 2*best.quorumRTT+minLatencyGain {
		return best.id
	}
	return 0
}

func idsOf(members []candidate) []ID {
	ids := make([]ID, len(members))
	for i, m := range members {
		ids[i] = m.id
	}
	slices.Sort(ids)
	return ids
}

// count returns the number of elements for which match is true.
func count[T any](list []T, match func(T) bool) (n int) {
	for _, x := range list {
		if match(x) {
			n++
		}
	}
	return n
}
