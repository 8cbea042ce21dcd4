package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

// statusOf returns the evaluated Status of a cluster whose machines reg1, reg2, and so on have the
// given states. The first argument says how many of the machines, starting with reg1, are voters.
func statusOf(voters int, states ...State) *Status {
	s := &Status{Formed: true, Self: 1, Machines: states}
	var ids []uint64
	for i := range states {
		states[i].ID, states[i].Name = ID(i+1), fmt.Sprint("reg", i+1)
		if i < voters {
			ids = append(ids, uint64(i+1))
		}
	}
	s.evaluate(ids, nil)
	return s
}

var (
	inSync      = State{Complete: true}
	unreachable = State{Error: "timeout"}
	isolated    = State{Isolated: true}
	replaced    = State{Error: "replaced", Replaced: true}
)

func TestToleranceAndNextStep(t *testing.T) {
	for name, test := range map[string]struct {
		status  *Status
		mayFail int
		action  Action
		machine string
	}{
		"one machine":          {statusOf(1, inSync), 0, ActionNone, ""},
		"two machines":         {statusOf(1, inSync, inSync), 0, ActionNone, ""},
		"three machines":       {statusOf(3, inSync, inSync, inSync), 1, ActionNone, ""},
		"five machines":        {statusOf(5, inSync, inSync, inSync, inSync, inSync), 2, ActionNone, ""},
		"before the promotion": {statusOf(1, inSync, inSync, inSync), 0, ActionWait, ""},
		"unreachable":          {statusOf(3, inSync, inSync, unreachable), 0, ActionStart, "reg3"},
		"no quorum":            {statusOf(3, isolated, unreachable, unreachable), -2, ActionStart, "reg2"},
		"answers, but is out":  {statusOf(3, inSync, inSync, isolated), 0, ActionCheckNetwork, "reg3"},
		"broken link":          {statusOf(3, inSync, State{Complete: true, Unreachable: []ID{3}}, inSync), 0, ActionCheckNetwork, "reg2"},
		"catching up":          {statusOf(3, inSync, State{}, State{}), 0, ActionWait, "reg2"},
		"receiving records":    {statusOf(3, inSync, inSync, State{Behind: true}), 0, ActionWait, "reg3"},
		"missed a chunk":       {statusOf(3, inSync, State{Complete: true, Missed: []ID{3}}, inSync), 0, ActionWait, "reg3"},
		"full":                 {statusOf(3, inSync, inSync, State{Complete: true, Full: true}), 0, ActionFreeSpace, "reg3"},
		"a few bad sectors":    {statusOf(3, inSync, inSync, State{Complete: true, ReadErrors: 3}), 1, ActionNone, ""},
		"failing disk":         {statusOf(3, inSync, inSync, State{Complete: true, ReadErrors: 500}), 0, ActionRepairDisk, "reg3"},
		"outdated":             {statusOf(3, inSync, inSync, State{Error: "x", Outdated: true}), 0, ActionUpgrade, "reg3"},
		"diverged":             {statusOf(3, inSync, inSync, State{Error: "x", Diverged: true}), 0, ActionRejoin, "reg3"},
		"lost and leaving":     {statusOf(3, inSync, inSync, State{Error: "timeout", Leaving: true}), 0, ActionWait, "reg3"},
		"two disks replaced":   {statusOf(3, replaced, isolated, replaced), -2, ActionRecover, "reg2"},
		"voter of two lost":    {statusOf(1, replaced, isolated), -1, ActionRecover, "reg2"},
		"two rolled back":      {statusOf(3, State{Error: "x", Replaces: 1}, State{Error: "x", Replaces: 2}, isolated), -2, ActionRecover, "reg3"},
		"logs contradict":      {statusOf(3, State{Isolated: true, Conflicts: []ID{2}}, State{Isolated: true, Applied: 9}, replaced), -2, ActionRecover, "reg2"},
		"verdict is pending":   {statusOf(3, State{Isolated: true, Conflicts: []ID{2, 3}}, inSync, inSync), 0, ActionWait, "reg1"},
		"records differ":       {statusOf(1, State{Complete: true, Leads: true}, State{Complete: true, Comparison: &Comparison{Differing: []string{"reg1"}}}), 0, ActionRejoin, "reg2"},
		"best copy is off":     {statusOf(3, State{Error: "x", Replaces: 1}, replaced, unreachable), -2, ActionStart, "reg3"},
	} {
		require.Equal(t, test.mayFail, test.status.MayFail, name)
		require.Equal(t, test.action, test.status.Next.Action, name)
		require.Equal(t, test.machine, test.status.Next.Machine, name)
	}
}

func TestAdvice(t *testing.T) {
	require.Equal(t, "Any one machine can fail without an outage.", statusOf(3, inSync, inSync, inSync).Advice())
	require.Equal(t, `The cluster survives the loss of "reg2", but not of "reg1". With three machines, it survives the loss of any one.`, statusOf(1, inSync, inSync).Advice())
	require.Equal(t, `One more failure can stop the cluster. Restart "reg3", or check the network. If a machine is gone permanently, start a replacement `+
		`with the same name and an empty data directory, or run elliptics-registry cluster remove reg3.`, statusOf(3, inSync, inSync, unreachable).Advice())
}

func TestAdviceForAnotherSecretSparesTheHealthyMachines(t *testing.T) {
	other := State{Error: peers.ErrWrongSecret.Error()}
	for _, s := range []*Status{statusOf(3, State{Isolated: true}, other, other), statusOf(3, inSync, inSync, other)} {
		remedy := s.listProblems(false)[0].Remedy
		require.Contains(t, remedy, "only where the file has changed")
		require.NotRegexp(t, "Restart|recover|remove", remedy)
	}
}

func TestAdviceForAFullDiskThatEvictionFrees(t *testing.T) {
	s := statusOf(3, inSync, inSync, State{Complete: true, Full: true})
	require.Contains(t, s.Advice(), "delete images")
	s.Evicts = true
	require.NotContains(t, s.Advice(), "delete images")
	require.Contains(t, s.Advice(), `Eviction frees space on "reg3"`)
}

// A machine that is rejoining knows no membership, just like a machine of a cluster that is still
// forming.
func TestAdviceWhileRejoining(t *testing.T) {
	s := Status{Machines: []State{{ID: 2, Error: "rejoining", Replaces: 1}}, Self: 1}
	s.evaluate(nil, nil)
	require.Equal(t, ActionWait, s.Next.Action)
	require.Contains(t, s.Advice(), "run cluster status on a machine that is not rejoining")
}

// A machine whose member ID was damaged looks like a replacement, but never joins.
func TestAdviceWhenAReplacementDoesNotJoin(t *testing.T) {
	require.Contains(t, statusOf(3, inSync, inSync, replaced).Advice(), "move its data directory aside")
}

func TestAdviceWithUnreadableMembership(t *testing.T) {
	s := Status{Machines: []State{{ID: 1, Error: "checksum mismatch", Failed: true}}, Self: 1}
	s.evaluate([]uint64{1}, nil)
	require.Contains(t, s.Advice(), "cluster recover")
}

// A failing disk may have the only copy of some data, so the status must not advise the operator to
// empty the disk.
func TestAdviceKeepsTheOnlyCopy(t *testing.T) {
	for _, m := range []State{{Error: "the disk does not answer", Failed: true}, {Complete: true, ReadErrors: 500}} {
		advice := statusOf(1, m).Advice()
		require.Contains(t, advice, `Repair the disk of "reg1"`)
		require.NotContains(t, advice, "empty")
	}
}

func TestCheckStop(t *testing.T) {
	require.NoError(t, statusOf(3, inSync, inSync, inSync).CheckStop("reg1"))
	require.NoError(t, statusOf(3, inSync, inSync, unreachable).CheckStop("reg3"))
	require.NoError(t, statusOf(1, inSync, inSync).CheckStop("reg2"))
	require.NoError(t, statusOf(5, inSync, inSync, inSync, inSync, unreachable).CheckStop("reg1"))
	require.ErrorIs(t, statusOf(3, inSync, inSync, unreachable).CheckStop("reg1"), ErrNotYet)
	require.ErrorIs(t, statusOf(3, inSync, inSync, State{}).CheckStop("reg1"), ErrNotYet)
	require.ErrorIs(t, statusOf(1, inSync, State{}, State{}).CheckStop("reg1"), ErrNotYet)
	leaving := State{Complete: true, Leaving: true}
	require.ErrorIs(t, statusOf(3, inSync, inSync, leaving).CheckStop("reg1"), ErrNotYet, "reg1 may be about to become the only voter")
	require.NoError(t, statusOf(3, inSync, inSync, leaving).CheckStop("reg3"))
	require.NoError(t, statusOf(5, State{Full: true}, inSync, inSync, inSync, leaving).CheckStop("reg1"), "the removal waits for the repair of reg1")
	for name, want := range map[string]string{"reg1": "is the only voter", "reg9": "no machine named"} {
		err := statusOf(1, inSync, inSync).CheckStop(name)
		require.ErrorContains(t, err, want)
		require.NotErrorIs(t, err, ErrNotYet, "waiting would not help")
	}
}

// A member that answers status requests but cannot connect to any other member does not count
// toward the cluster's fault tolerance.
func TestMemberWithoutOutgoingConnectionsDoesNotCount(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		leader, mute := s.withRole(RoleLeader)[0], s.withRole(RoleVoter)[0]
		s.net.change(func() {
			for _, to := range hosts(without(s.names, mute)) {
				s.net.cut[link{displayName(mute), to}] = true
			}
		})
		time.Sleep(time.Second)
		status := s.at(leader).Status(t.Context())
		require.Zero(t, status.MayFail, describe(&status))

		// The advice blames the network only once the member has found that its messages do not
		// arrive.
		time.Sleep(linkFailureDetection)
		status = s.at(leader).Status(t.Context())
		require.Zero(t, status.MayFail, describe(&status))
		require.Equal(t, Step{ActionCheckNetwork, displayName(mute), status.Next.Text}, status.Next)
	})
}

func TestCompareSettings(t *testing.T) {
	with := func(users string) State {
		return State{Complete: true, Settings: map[string]string{"users": users, "policy": "1"}}
	}
	s := statusOf(3, with("a"), with("b"), with("a"), unreachable)
	require.Equal(t, "in sync; configuration differs from the majority: users", s.Machines[1].String())
	for _, i := range []int{0, 2, 3} {
		require.Empty(t, s.Machines[i].Differs)
	}
}
