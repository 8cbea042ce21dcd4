package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// conditions lists every combination of running, usable, and failed that the leader can see in a
// member. The function eachCluster adds whether the member is a voter and whether it is leaving.
var conditions = []candidate{
	{running: true, usable: true},
	{running: true},               // a learner that is still fetching its chunks, or a member with a full disk
	{running: true, failed: true}, // running, but unusable for a long time
	{},                            // briefly unreachable
	{failed: true},
}

// eachCluster calls f for every cluster that has a quorum and at most the given number of members.
// The first member is the leader. The order of the other members does not matter, so each
// combination occurs once.
func eachCluster(size int, f func([]candidate)) {
	var kinds []candidate
	for _, c := range conditions {
		for bits := range 4 {
			c.voter, c.leaving = bits&1 != 0, bits&2 != 0
			kinds = append(kinds, c)
		}
	}
	var extend func(members []candidate, first int)
	extend = func(members []candidate, first int) {
		if toleranceOf(members) >= 0 && slices.ContainsFunc(members, func(m candidate) bool { return !m.leaving }) {
			f(members)
		}
		for i := first; i < len(kinds) && len(members) < size; i++ {
			next := kinds[i]
			next.id = ID(len(members) + 1)
			extend(append(members, next), i)
		}
	}
	for _, leader := range kinds {
		if leader.voter && leader.running {
			leader.id, leader.leader = 1, true
			extend([]candidate{leader}, 0)
		}
	}
}

func isVoter(m candidate) bool { return m.voter }

// toleranceOf returns how many more voters among the members can fail.
func toleranceOf(members []candidate) int {
	return count(members, func(m candidate) bool { return m.voter && m.running }) - count(members, isVoter)/2 - 1
}

// apply carries out a plan in place. It returns the remaining members, and whether anything has
// changed.
func (p plan) apply(members []candidate) (next []candidate, changed bool) {
	next = members[:0]
	for _, m := range members {
		voter := slices.Contains(p.voters, m.id)
		changed = changed || voter != m.voter || slices.Contains(p.remove, m.id)
		if m.voter, m.leader = voter, m.leader && voter; !slices.Contains(p.remove, m.id) {
			next = append(next, m)
		}
	}
	return next, changed
}

// The test checks three properties for every cluster of up to seven members. Repeated planning
// converges. The fault tolerance never drops below the lower of its initial and final values. The
// change finishes if all members that are not leaving are usable.
func TestPlansAreSafeAndConverge(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	size, clusters := 7, 0
	if testing.Short() {
		size = 5
	}
	var members []candidate
	var tolerances []int
	eachCluster(size, func(initial []candidate) {
		clusters++
		members, tolerances = append(members[:0], initial...), append(tolerances[:0], toleranceOf(initial))
		for changed := true; changed; {
			p := planChange(members)
			for _, m := range members {
				if slices.Contains(p.voters, m.id) && !m.voter && (!m.usable || m.leaving) || slices.Contains(p.remove, m.id) && (m.voter || !m.leaving) {
					t.Fatalf("the plan %+v promotes or removes the wrong member of %+v", p, members)
				}
			}
			members, changed = p.apply(members)
			if tolerances = append(tolerances, toleranceOf(members)); len(tolerances) > 5 {
				t.Fatalf("the plans for %+v do not converge", initial)
			}
		}
		if lowest := slices.Min(tolerances); lowest < 0 || lowest < min(tolerances[0], tolerances[len(tolerances)-1]) {
			t.Fatalf("the fault tolerance of %+v changes as %v", initial, tolerances)
		}
		leaves := func(m candidate) bool { return m.leaving }
		leavesAndRuns := func(m candidate) bool { return m.leaving && m.running }
		if slices.ContainsFunc(initial, func(m candidate) bool { return !m.leaving && !m.usable }) {
			if count(members, leavesAndRuns) != count(initial, leavesAndRuns) {
				t.Fatalf("a running member of %+v is removed before all staying members are usable", initial)
			}
		} else if slices.ContainsFunc(members, leaves) || count(members, isVoter) != voterCount(len(members)) {
			t.Fatalf("the change of %+v ends at %+v", initial, members)
		}
	})
	require.Greater(t, clusters, 10_000)
}

// Leadership transfers do not repeat endlessly: after one transfer, no other voter would be a
// better leader.
func TestLeadershipConverges(t *testing.T) {
	rtts := []time.Duration{0, time.Millisecond, 8 * time.Millisecond, 100 * time.Millisecond}
	eachCluster(4, func(members []candidate) {
		for pick := range 1 << (2 * len(members)) {
			members := slices.Clone(members)
			for i := range members {
				members[i].quorumRTT = rtts[pick>>(2*i)&3]
			}
			to := betterLeader(members)
			if to == 0 {
				continue
			}
			if m := members[to-1]; !m.voter || !m.usable || m.leaving {
				t.Fatalf("the leader of %+v hands over to %d", members, to)
			}
			members[0].leader, members[to-1].leader = false, true
			if again := betterLeader(members); again != 0 {
				t.Fatalf("the leadership of %+v moves on to %d", members, again)
			}
		}
	})
}
