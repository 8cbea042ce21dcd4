package cluster

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var simPlanted = flag.Bool("sim.planted", false, "build each planted bug, and require that TestSimulation finds it")

// edit replaces a text that occurs exactly once in a source file.
type edit struct{ file, old, new string }

// plantedBugs are faults that TestSimulation must find. They are compiled in through an overlay, so the product
// needs no switches for them.
var plantedBugs = []struct {
	name, incident string
	edits          []edit
}{
	{"removals trust the writer's hints", "a writer is lost, and the cluster shrinks", []edit{
		{"leader.go", "l.store.RequestBackfill(ctx, uint64(m.id)) == nil", "true"},
		{"watch.go", "if reachabilityChanged(old, &now) {", "if false {"},
		{"replicated/backfill.go", "if interrupted {", "if interrupted && false {"},
	}},
	{"the status counts members that merely answer", "links fail", []edit{
		{"state.go", `if isolated && s.Error == "" {`, "if isolated && false {"},
		{"state.go", " && s.Complete && !s.Full && !s.diskFails() && len(s.CannotReach) == 0", ""},
	}},
	{"a diverged member is reported as in sync", "a stale majority is restored", []edit{
		{"state.go", "s.Diverged = errors.Is(err, consensus.ErrDiverged)", `s.Error, s.Complete = "", true; return`},
		{"state.go", `if isolated && s.Error == "" {`, "if isolated && false {"},
	}},
	{"a leaving leader only hands over", "the cluster migrates", []edit{
		{"leader.go", "p := planChange(members)", "p := planChange(members); if ms.find(ID(status.Leader)).Leaving { l.resign(); return false, nil }"},
	}},
	{"new addresses are not followed", "machines move", []edit{
		{"discovery.go", "if c.needsDiscovery() {", "if false {"},
	}},
	{"a clone is admitted", "a machine is cloned", []edit{
		{"admission.go", "if a.hello.Member == own.Member {", "if false {"},
		{"admission.go", "case caller == own.Member:", "case false:"},
		{"admission.go", "a.hello.Member == caller && a.process != g.Process {", "false {"},
	}},
	{"a recovered cluster forgets its predecessor", "a machine is recovered beside the majority", []edit{
		{"recover.go", "Predecessor: id.Cluster,", ""},
	}},
	{"the advice waits for machines that were replaced", "disks are replaced", []edit{
		{"advice.go", "s.recoveryStep(); needed {", "s.recoveryStep(); needed && false {"},
	}},
	{"a damaged membership is not repaired", "bytes flip", []edit{
		{"discovery.go", "if c.needsDiscovery() {", "if false {"},
	}},
}

// Without -sim.planted, this test only checks that the planted bugs still fit the source.
func TestSimulationFindsPlantedBugs(t *testing.T) {
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			dir, replace := t.TempDir(), map[string]string{}
			for _, e := range bug.edits {
				original, err := filepath.Abs(e.file)
				require.NoError(t, err)
				from := original
				if replace[original] != "" {
					from = replace[original]
				}
				source, err := os.ReadFile(from)
				require.NoError(t, err)
				require.Equal(t, 1, strings.Count(string(source), e.old), "occurrences of %q in %s", e.old, e.file)
				replace[original] = filepath.Join(dir, filepath.Base(e.file))
				require.NoError(t, os.WriteFile(replace[original], []byte(strings.Replace(string(source), e.old, e.new, 1)), 0o600))
			}
			if !*simPlanted {
				return
			}
			overlay, err := json.Marshal(map[string]any{"Replace": replace})
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600))
			out, _ := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", filepath.Join(dir, "overlay.json"), "-failfast",
				"-run", "TestSimulation$", ".", "-sim.seeds=30", "-sim.incident", bug.incident).CombinedOutput()
			require.Contains(t, string(out), "--- FAIL: TestSimulation/seed", "the simulation does not find the bug")
			_, failure, _ := strings.Cut(string(out), "Error:  ")
			t.Log(strings.Join(strings.Fields(failure[:min(len(failure), 400)]), " "))
		})
	}
}
