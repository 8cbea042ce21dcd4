package cluster

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// edit has the fields of plantedtest.Edit.
type edit struct{ file, old, new string }

// plantedBugs are deliberate bugs that TestSimulation must find.
var plantedBugs = []struct {
	name, incident string
	edits          []edit
}{
	{"removals trust the writer's hints", "a writer is lost, and the cluster shrinks", []edit{
		{"leader.go", "l.store.RequestBackfill(ctx, uint64(m.id)) == nil", "BUG || OLD"},
		{"watch.go", "reachabilityChanged(old, &now) {", "!BUG && OLD"},
		{"replicated/backfill.go", "if interrupted {", "if interrupted && !BUG {"},
	}},
	{"the status counts members that merely answer", "links fail", []edit{
		{"state.go", `isolated && s.Error == "" {`, "!BUG && OLD"},
		{"state.go", "s.Complete && !s.Full && !s.diskFails() && len(s.CannotReach) == 0", "(BUG || OLD)"},
	}},
	{"a diverged member is reported as in sync", "a stale majority is restored", []edit{
		{"state.go", "s.Diverged = errors.Is(err, consensus.ErrDiverged)", `if BUG { s.Error, s.Complete = "", true; return }; OLD`},
		{"state.go", `isolated && s.Error == "" {`, "!BUG && OLD"},
	}},
	{"a chunk is erased because a majority lacks it", "a restored majority gets the records, but not the chunks", []edit{
		{"replicated/named.go", "err == nil && !found", "BUG || OLD"},
	}},
	{"a shorter log is taken for a prefix", "an original disk returns after a restore", []edit{
		{"rejoin.go", "err == nil && answer.Contains:", "BUG || OLD"},
	}},
	{"a leaving leader only hands over", "the cluster migrates", []edit{
		{"leader.go", "p := planChange(members)", "OLD; if BUG && ms.find(ID(status.Leader)).Leaving { l.resign(); return false, nil }"},
	}},
	{"new addresses are not followed", "machines move", []edit{
		{"discovery.go", "c.needsDiscovery() {", "!BUG && OLD"},
	}},
	{"a clone is admitted", "a machine is cloned", []edit{
		{"admission.go", "a.hello.Member == own.Member {", "!BUG && OLD"},
		{"admission.go", "caller == own.Member:", "!BUG && OLD"},
		{"admission.go", "a.hello.Member == caller && a.process != g.Process {", "!BUG && OLD"},
	}},
	{"a recovered cluster forgets its predecessor", "a machine is recovered beside the majority", []edit{
		{"recover.go", "id.Recovering = true", "OLD; if BUG { next.Predecessor = 0 }"},
	}},
	{"the advice waits for machines that were replaced", "disks are replaced", []edit{
		{"advice.go", "s.recoveryStep(); needed {", "s.recoveryStep(); needed && !BUG {"},
	}},
	{"a damaged membership is not repaired", "bytes flip", []edit{
		{"discovery.go", "c.needsDiscovery() {", "!BUG && OLD"},
	}},
	{"a stopped member passes on the status of its damaged record", "a member stops at a damaged record", []edit{
		{"replicated/store.go", "status := wire.ErrNoRoute", "if BUG { return reason }; OLD"},
	}},
	{"the only member refuses to start with a damaged log", "the log of the only machine is damaged", []edit{
		{"replicated/recover.go", "s.onlyMember == nil || !s.onlyMember() {", "BUG || OLD"},
	}},
	{"a record without an intact copy blocks the snapshot", "the log of the only machine is damaged", []edit{
		{"replicated/recover.go", "state, failed := s.records.Get(ctx, id, true)", "if BUG { return err }; OLD"},
	}},
	{"a growing registry waits for the backfill", "machines crash", []edit{
		{"leader.go", "l.hadImages.Load() ||", "!BUG && OLD"},
	}},
	{"the learner of a pair votes as soon as a third machine is listed", "a third machine fails while it joins", []edit{
		{"plan.go", "p := plan{voters: idsOf(next)}", "if BUG && staying == 3 && len(pool) == 2 { next = pool }; OLD"},
	}},
	{"a distant leader keeps the leadership", "the leader is far away", []edit{
		{"plan.go", "best.quorumRTT > 0 && leader.quorumRTT >", "!BUG && OLD"},
	}},
}

// Without -planted, this test only checks that the planted bugs can still be applied to the
// source code.
func TestSimulationFindsPlantedBugs(t *testing.T) {
	sources := plantedtest.Sources{}
	for _, bug := range plantedBugs {
		for _, e := range bug.edits {
			sources.Plant(t, bug.name, plantedtest.Edit{File: e.file, Old: e.old, New: e.new})
		}
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			out := program.Run(t, bug.name, "-test.run=TestSimulation$", "-seeds=30", "-sim.incident", bug.incident)
			require.Contains(t, out, "--- FAIL: TestSimulation/seed", "the simulation does not find the bug")
			_, failure, _ := strings.Cut(out, "Error:  ")
			t.Log(strings.Join(strings.Fields(failure[:min(len(failure), 400)]), " "))
		})
	}
}
