package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// Action is the kind of a Step. Scripts can rely on the values.
type Action string

// The actions that a status can advise. None of them destroys the last copy of any data.
const (
	ActionNone         Action = "none"          // the cluster is healthy
	ActionWait         Action = "wait"          // the cluster is working on a change
	ActionStart        Action = "start"         // start the machine, or replace it if it is gone permanently
	ActionCheckNetwork Action = "check-network" // the member is running, but cannot reach other members
	ActionRepairDisk   Action = "repair-disk"
	ActionFreeSpace    Action = "free-space"
	ActionRejoin       Action = "rejoin"  // run "cluster rejoin --export" on the machine, and restart it
	ActionRecover      Action = "recover" // stop all machines, and run "cluster recover" on Step.Machine
	ActionSwitchOff    Action = "switch-off"
	ActionSetClock     Action = "set-clock"
	ActionCopyConfig   Action = "copy-configuration"
	ActionUpgrade      Action = "upgrade"
	ActionFsck         Action = "fsck"
)

// Step is the next thing that the operator should do.
type Step struct {
	Action Action `json:"action"`
	// Machine is the name of the machine on which to act, if the action needs one.
	Machine string `json:"machine,omitempty"`
	// Text describes the step for the operator. It is empty if there is no advice.
	Text string `json:"text,omitempty"`
}

// Advice says in one line how many failures the cluster tolerates, and what to do next.
func (s *Status) Advice() string {
	next := s.nextStep()
	if s.Removed || s.Clone || !s.Formed {
		return next.Text
	}
	return strings.TrimSpace(s.describeTolerance() + " " + next.Text)
}

func (s *Status) describeTolerance() string {
	voters := s.names(func(m *State) bool { return m.Votes })
	spare := s.names(func(m *State) bool { return !m.Votes && m.participates() })
	switch {
	case s.MayFail < 0:
		return "The cluster has no quorum, so pushes fail, and by default so do pulls."
	case s.MayFail == 1:
		return "Any one machine can fail without an outage."
	case s.MayFail > 1:
		return fmt.Sprintf("Any %d machines can fail without an outage.", s.MayFail)
	case len(s.Machines) == 1:
		return "The cluster has one machine, so it tolerates no failure."
	case len(voters) == 1 && len(spare) > 0:
		return fmt.Sprintf("The cluster survives the loss of %s, but not of %s.", quoteAll(spare), quoteAll(voters))
	}
	return "One more failure can stop the cluster."
}

// nextStep returns the most urgent step.
func (s *Status) nextStep() Step {
	self := cmp.Or(s.find(s.Self), &State{}).Name
	switch {
	case s.Removed:
		return Step{ActionSwitchOff, self, "This machine was removed from the cluster. Switch it off, or run cluster rejoin --export DIRECTORY to add it again."}
	case s.Clone:
		return Step{ActionSwitchOff, self, "This machine is a clone of a running member, and the cluster refuses it. Switch it off."}
	case len(s.Predecessors) > 0:
		return Step{ActionRejoin, displayName(s.Predecessors[0]), fmt.Sprintf("This cluster was recovered from another one, which still runs on %s, so clients can see two different registries. %s",
			quoteAll(s.Predecessors), rejoinAdvice("On each of those machines"))}
	case len(s.Successors) > 0:
		return Step{ActionRejoin, self, fmt.Sprintf("A cluster that was recovered from this one runs on %s, so clients can see two different registries. %s",
			quoteAll(s.Successors), rejoinAdvice("On each machine of this older cluster"))}
	case len(s.Siblings) > 0:
		return Step{ActionSwitchOff, displayName(s.Siblings[0]), fmt.Sprintf("A second cluster was recovered from the same old cluster and runs on %s, so clients can see two different registries. "+
			"Export the images of one of the two clusters, restart its machines with empty data directories, and import the images.", quoteAll(s.Siblings))}
	case !s.Formed && slices.ContainsFunc(s.Machines, func(m State) bool { return m.Replaces != 0 }):
		return Step{Action: ActionWait, Text: "This machine is rejoining, and waits for a quorum to accept it. " +
			"If that does not happen, run cluster status on a machine that is not rejoining, or see elliptics-registry cluster recover --help."}
	case !s.Formed && slices.ContainsFunc(s.Machines, func(m State) bool { return m.Failed }):
		return Step{ActionRepairDisk, self, "This machine cannot read its data. Check its disk, and start the other machines, which have copies. " +
			"If no machine has an intact copy, see elliptics-registry cluster recover --help."}
	case !s.Formed:
		return Step{Action: ActionStart, Text: "The cluster accepts no requests until all listed machines have joined. Start the missing ones with the same command."}
	}
	if step, needed := s.recoveryStep(); needed {
		return step
	}
	leaving := s.names(func(m *State) bool { return m.Leaving })
	awaitsCopies := len(leaving) > 0 && slices.ContainsFunc(s.Machines, func(m State) bool { return m.AwaitedCopies > 0 })
	if silent := s.names((*State).isUnreachable); awaitsCopies && len(silent) > 0 {
		return Step{ActionStart, silent[0], fmt.Sprintf("Start %s, which may have the only intact copy of some data. "+
			"The removal continues after five minutes. If you need more time, cancel it with cluster remove --cancel.", quoteAll(silent))}
	}
	for _, f := range s.faults() {
		// Do not advise repairing a member that is being removed, unless it is a voter and the
		// cluster has no quorum.
		names := s.names(func(m *State) bool { return f.affects(m) && (!m.Leaving || s.MayFail < 0 && m.Votes) })
		if len(names) > 0 {
			return Step{f.action, names[0], f.advice(names)}
		}
	}
	switch voters := s.names(func(m *State) bool { return m.Votes }); {
	case len(leaving) > 0:
		return Step{ActionWait, leaving[0], fmt.Sprintf("Wait until the removal of %s has finished.", quoteAll(leaving))}
	case len(voters) != voterCount(len(s.Machines)):
		return Step{Action: ActionWait, Text: "Wait until the leader has promoted the new machines to voters."}
	case len(s.Machines) < 3:
		return Step{Action: ActionNone, Text: "With three machines, it survives the loss of any one."}
	}
	return Step{Action: ActionNone}
}

func rejoinAdvice(where string) string {
	return where + ", run elliptics-registry cluster rejoin --export DIRECTORY to save its images, and restart its registry."
}

// fault describes something that can be wrong with a member, and the remedy. In fault.text, the
// placeholder NAMES stands for all affected members, and NAME stands for the first of them.
type fault struct {
	affects func(*State) bool
	action  Action
	text    string
}

func (f fault) advice(names []string) string {
	return strings.NewReplacer("NAMES", quoteAll(names), "NAME", names[0]).Replace(f.text)
}

// faults returns the possible faults of members, in the order in which the operator should fix
// them.
func (s *Status) faults() []fault {
	unreachable := "Restart NAMES, or check the network. " +
		"If a machine is gone permanently, start a replacement with the same name and an empty data directory, or run elliptics-registry cluster remove NAME."
	full := "Free space on NAMES: enlarge the disk, or delete images and run garbage-collect --now."
	if s.Evicts {
		full = "Eviction frees space on NAMES once the bucket has the layers. If a disk stays full, run bucket status, or enlarge the disk."
	}
	// Without a quorum, give other advice, because replacing a member, removing a member, and
	// deleting data are all impossible then.
	if s.MayFail < 0 {
		unreachable = "Restart NAMES, or check the network. If the machines are gone permanently, see elliptics-registry cluster recover --help."
		full = "Free space on NAMES: enlarge the disk, or remove other files from it."
	}
	return []fault{
		// Such a member is running, and may be the one with the right secret.
		{(*State).hasOtherSecret, ActionStart, "The cluster secret of NAMES differs from that of " + quote(cmp.Or(s.find(s.Self), &State{}).Name) + ". " +
			"Copy the secret file that most machines have to the others, and restart the registry only where the file has changed."},
		{(*State).isUnreachable, ActionStart, unreachable},
		{func(m *State) bool { return m.Outdated }, ActionUpgrade, "Upgrade the registry on NAMES to the version of the other machines."},
		{func(m *State) bool { return m.diskFails() && !m.Full }, ActionRepairDisk, "Repair the disk of NAMES, then restart the registry there."},
		{func(m *State) bool { return m.Full }, ActionFreeSpace, full},
		{func(m *State) bool {
			return m.Isolated && m.Waits == "" && len(m.Conflicts) == 0 || len(m.CannotReach) > 0
		}, ActionCheckNetwork,
			"Check the network and the firewall of NAMES: every machine must be able to connect to every other."},
		{func(m *State) bool { return m.Diverged || s.disagreesWithLeader(m) }, ActionRejoin,
			"The data of NAMES differs from the cluster's, and may include pushes that the cluster has lost. " + rejoinAdvice("There")},
		{func(m *State) bool { return m.Clock != "" }, ActionSetClock, "Set the clock of NAMES, preferably with NTP."},
		{func(m *State) bool { return m.LostChunks > 0 }, ActionFsck, "Some chunks have no intact copy. Run fsck on NAME to find the images that must be pushed again."},
		{func(m *State) bool { return m.Replaced }, ActionWait, "Wait for the new data directory of NAMES to join. " +
			"If that does not happen within a minute, stop the registry there, move its data directory aside, and start it again."},
		{func(m *State) bool { return !m.Complete }, ActionWait, "Wait for NAMES to catch up."},
		{(*State).hasLoadedOtherSettings, ActionCopyConfig, "Give all machines the same configuration and key files. " +
			problem.IfReloadable("Then reload the registry on NAMES with SIGHUP, or restart it if more than the policy and the keys has changed.",
				"Then restart the registry on NAMES.")},
		{func(m *State) bool { return len(m.Differs) > 0 }, ActionCopyConfig, s.copyAdvice()},
	}
}

// recoveryStep advises the command "cluster recover" if nothing else can restore the quorum. That
// happens when so many voters were replaced or rolled back that no voter could win an election.
func (s *Status) recoveryStep() (step Step, needed bool) {
	voters := s.names(func(m *State) bool { return m.Votes })
	couldLead := func(leader State) bool {
		followers := s.names(func(m *State) bool {
			return m.Votes && !m.isLost() && !slices.Contains(m.Conflicts, leader.ID) && !slices.Contains(leader.Conflicts, m.ID)
		})
		return leader.Votes && !leader.isLost() && len(followers) > len(voters)/2
	}
	if s.MayFail >= 0 || len(voters) == 0 || slices.ContainsFunc(s.Machines, couldLead) {
		return step, false
	}
	// An unreachable voter may have the newest data, so advise starting it before any recovery.
	if silent := s.names(func(m *State) bool { return m.Votes && m.isUnreachable() }); len(silent) > 0 {
		return Step{ActionStart, silent[0], fmt.Sprintf("The quorum cannot return without cluster recover. First start %s, which may have the newest data. "+
			"If that is impossible, see elliptics-registry cluster recover --help.", quoteAll(silent))}, true
	}
	// Choose the member to recover. Prefer a member that still has its data directory, then a
	// member that has not diverged and is not rejoining, and then the member that has applied the
	// most log entries.
	best := slices.MaxFunc(s.Machines, func(a, b State) int {
		return cmp.Or(compareBool(!a.Replaced, !b.Replaced), compareBool(!a.isLost(), !b.isLost()), cmp.Compare(a.Applied, b.Applied))
	})
	return Step{ActionRecover, best.Name, fmt.Sprintf("The quorum cannot return, because too many data directories were replaced or rolled back. "+
		"Stop all machines, and export the images of each one that has data. "+
		"If the cluster has a bucket, move all data directories aside, and start all machines with --restore. "+
		"Otherwise, run elliptics-registry cluster recover on %s, unless cluster recover --dry-run shows newer changes on another machine. "+
		"Then follow the steps that the command prints, and import the images that are missing.",
		quote(best.Name))}, true
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
